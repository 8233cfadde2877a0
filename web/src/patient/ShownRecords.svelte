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
  const told = words.leases
  const TONES = { proven: 'success', stated: '', mismatch: 'warning' }
  const task = new Task()
  let list = $state.raw<ShownList | null>(null)
  let isOpen = $state(false)
  const hasVault = $derived(patient.ledger.hasVault(patient.persona.organisation))

  async function check() {
    const asked = lines // A close that arrives meanwhile may cover more than this reply has.
    list = null
    const details = await patient.ledger.atVault(patient.persona, (vault) => fetchDetailRows(vault, line.pid))
    const lists = asked.map((one) => shownUnder(one, details)) // Only a lease has a proof, and it is always alone.
    list = { proof: lists[0]!.proof, records: [...new Set(lists.flatMap((one) => one.records))] }
  }
</script>

{#if isByGateway(line) && hasVault}
  <details ontoggle={({ currentTarget }) => currentTarget.open && task.run(check)}>
    <summary>{told.title}</summary>
    <Progress {task} />
    {#if list}
      <p class="note {TONES[list.proof]}" role="status">{told[list.proof]}</p>
      <dl>
        {#each Map.groupBy(list.records, (name) => name.split('/')[0]!) as [type, names] (type)}
          <dt>{type} ({names.length})</dt>
          <dd class="soft small">{names.map((name) => name.slice(type.length + 1)).join(', ')}</dd>
        {/each}
      </dl>
      {#if !list.records.length}<p class="soft">{told.nothing}</p>{/if}
    {/if}
  </details>
{:else if hasVault && line.scope && !line.decision && line.records && !line.isEmpty && line.basis !== 'owner'}
  <details bind:open={isOpen}>
    <summary>{told.title}</summary>
    {#if isOpen}<Later>{#snippet children({ OpenedRecords })}<OpenedRecords {patient} {line} />{/snippet}</Later>{/if}
  </details>
{/if}

<style>
  dt { margin-top: 0.6rem; font-weight: 600; }
  dd { margin: 0; overflow-wrap: anywhere; }
</style>
