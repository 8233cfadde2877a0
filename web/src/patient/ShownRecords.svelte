<!-- The records that a gateway showed or a vault served under one entry of the log, and whether the ledger proves that list complete. -->
<script lang="ts">
  import { type ShownList, shownUnder } from '../core/leases'
  import { type Line, isByGateway } from '../core/log'
  import { fetchDetailRows } from '../core/vault'
  import Progress from '../parts/Progress.svelte'
  import { Task } from '../parts/task.svelte'
  import { words } from '../words'
  import Later from './Later.svelte'
  import { type Patient } from './patient.svelte'

  const { patient, lines }: { patient: Patient; lines: Line[] } = $props()
  const line = $derived(lines[0]!)
  const searched = $derived(lines.filter(isByGateway))
  const served = $derived(lines.filter((one) => !isByGateway(one) && one.scope && !one.decision && one.records && !one.isEmpty && one.basis !== 'owner'))
  const told = words.leases
  const TONES = { proven: 'success', stated: '', mismatch: 'warning' }
  const task = new Task()
  let list = $state.raw<ShownList | null>(null)
  let isOpen = $state(false)
  const hasVault = $derived(patient.ledger.hasVault(patient.persona.organisation))

  async function check() {
    const asked = searched // A close that arrives meanwhile may cover more than this reply has.
    list = null
    const details = await patient.ledger.atVault(patient.persona, (vault) => fetchDetailRows(vault, line.pid))
    const lists = asked.map((one) => shownUnder(one, details))
    const weakest = (['mismatch', 'stated', 'proven'] as const).find((proof) => lists.some((one) => one.proof === proof))!
    list = { proof: weakest, records: [...new Set(lists.flatMap((one) => one.records))] }
  }
</script>

{#if hasVault && searched.length + served.length}
  <details bind:open={isOpen} ontoggle={({ currentTarget }) => currentTarget.open && searched.length && task.run(check)}>
    <summary>{told.title}</summary>
    <Progress {task} />
    {#if list}
      <p class="note {TONES[list.proof]}" role="status">{told[list.proof]}</p>
      {#if list.proof !== 'proven'}<Later>{#snippet children({ LostPeriods })}<LostPeriods {patient} {lines} />{/snippet}</Later>{/if}
      <dl>
        {#each Map.groupBy(list.records, (name) => name.split('/')[0]!) as [type, names] (type)}
          <dt>{type} ({names.length})</dt>
          <dd class="soft small">{names.map((name) => name.slice(type.length + 1)).join(', ')}</dd>
        {/each}
      </dl>
      {#if !list.records.length}<p class="soft">{told.nothing}</p>{/if}
    {/if}
    {#if isOpen && served.length}<Later>{#snippet children({ OpenedRecords })}<OpenedRecords {patient} lines={served} />{/snippet}</Later>{/if}
  </details>
{/if}

<style>
  dt { margin-top: 0.6rem; font-weight: 600; }
  dd { margin: 0; overflow-wrap: anywhere; }
</style>
