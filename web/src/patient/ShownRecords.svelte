<!-- The records that a gateway showed or a vault served under one entry of the log, and whether the ledger proves that list complete. -->
<script lang="ts">
  import { onMount } from 'svelte'
  import { type ShownList, shownUnder } from '../core/leases'
  import { type Line, isByGateway } from '../core/log'
  import { fetchDetailRows } from '../core/vault'
  import Progress from '../parts/Progress.svelte'
  import { Task } from '../parts/task.svelte'
  import { words } from '../words'
  import LostPeriods from './LostPeriods.svelte'
  import OpenedRecords from './OpenedRecords.svelte'
  import { type Patient } from './patient.svelte'

  const { patient, lines }: { patient: Patient; lines: Line[] } = $props()
  const line = $derived(lines[0]!)
  const searched = $derived(lines.filter(isByGateway))
  const served = $derived(lines.filter((one) => !isByGateway(one)))
  const told = words.leases
  const TONES = { proven: 'success', stated: '', mismatch: 'warning' }
  const task = new Task()
  let list = $state.raw<ShownList | null>(null)

  async function check() {
    const asked = searched // A close that arrives meanwhile may cover more than this reply has.
    list = null
    const details = await patient.ledger.atVault(patient.persona, (vault) => fetchDetailRows(vault, line.pid))
    const lists = asked.map((one) => shownUnder(one, details))
    const weakest = (['mismatch', 'stated', 'proven'] as const).find((proof) => lists.some((one) => one.proof === proof))!
    list = { proof: weakest, records: [...new Set(lists.flatMap((one) => one.records))] }
  }

  onMount(() => void (searched.length && task.run(check)))
</script>

<Progress {task} />
{#if list}
  <p class="note {TONES[list.proof]}" role="status">{told[list.proof]}</p>
  {#if list.proof !== 'proven'}<LostPeriods {patient} {lines} />{/if}
  <dl>
    {#each Map.groupBy(list.records, (name) => name.split('/')[0]!) as [type, names] (type)}
      <dt>{type} ({names.length})</dt>
      <dd class="soft small">{names.map((name) => name.slice(type.length + 1)).join(', ')}</dd>
    {/each}
  </dl>
  {#if !list.records.length}<p class="soft">{told.nothing}</p>{/if}
{/if}
{#if served.length}<OpenedRecords {patient} lines={served} />{/if}

<style>
  dt { margin-top: 0.6rem; font-weight: 600; }
  dd { margin: 0; overflow-wrap: anywhere; }
</style>
