<!-- Which kinds of records a permission is for. Only the records themselves say what the ledger calls their kinds. -->
<script lang="ts">
  import { words } from '../words'
  import { type Shelves, findShelves, openChart } from './chart'
  import Fetch from './Fetch.svelte'
  import { type Patient } from './patient.svelte'
  import { type Kind } from './titles'

  const { patient, pick }: { patient: Patient; pick: (shelves: Shelves) => void } = $props()
  const { groups } = words.records
  const told = words.allow

  let shelves = $state.raw<Shelves>()
  let ticked = $state<Partial<Record<Kind, boolean>>>({})
  let withSensitive = $state(false)

  const known = $derived(Object.entries(shelves ?? {}).filter(([, one]) => one.kind !== 'other'))
  const allowed = $derived(known.filter(([, one]) => withSensitive || !one.isSensitive))
  const kinds = $derived((Object.keys(groups) as Kind[]).filter((kind) => allowed.some(([, one]) => one.kind === kind)))

  $effect(() => pick(Object.fromEntries(allowed.filter(([, one]) => ticked[one.kind]))))
</script>

{#if !shelves}
  <Fetch
    patients={[patient]}
    isOnline={patient.ledger.hasVault(patient.persona.organisation)}
    use={async (wallet, filed) => (shelves = await findShelves(await openChart(patient, wallet, filed?.copy)))}
  />
{:else if known.length}
  <fieldset>
    <legend>{told.which}</legend>
    {#each kinds as kind (kind)}<label><input type="checkbox" bind:checked={ticked[kind]} /> {groups[kind]}</label>{/each}
    {#if known.some(([, one]) => one.isSensitive)}
      <label><input type="checkbox" bind:checked={withSensitive} /> {told.evenSensitive}</label>
    {/if}
  </fieldset>
{:else}
  <p class="note" role="status">{words.records.none}</p>
{/if}
