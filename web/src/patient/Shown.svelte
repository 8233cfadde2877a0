<!-- Which records the custodian's gateways have shown or stored. The ledger does not know this, so it has no proof. -->
<script lang="ts">
  import { onMount } from 'svelte'
  import { type Detail, fetchDetails } from '../core/vault'
  import { memberOf } from '../names'
  import Progress from '../parts/Progress.svelte'
  import { Task } from '../parts/task.svelte'
  import { shown, words } from '../words'
  import LostPeriods from './LostPeriods.svelte'
  import { type Patient } from './patient.svelte'

  const { patient }: { patient: Patient } = $props()
  const told = words.looked.details
  const task = new Task()
  let details = $state.raw<Detail[] | null>(null)

  onMount(() => {
    const { ledger, persona, view } = patient
    void task.run(async () => (details = await ledger.atVault(persona, (vault) => fetchDetails(vault, view.pid))))
  })

  const whatOf = (one: Detail) => (one.isWrite ? (one.isCertain ? told.stored : told.perhapsStored) : one.records.length ? told.shown : told.searched)
</script>

<Progress {task} />
{#if details !== null}
  <p class="soft">{details.length ? told.unproven : told.none}</p>
  <LostPeriods {patient} />
  {#each details as one, at (at)}
    <p>
      <strong>{shown.moment(one.timeMs)}</strong> · {memberOf(patient.view.members, one.organisation)?.name} · {one.application}<br />
      {whatOf(one)} {one.records.join(', ')}
    </p>
  {/each}
{/if}

<style>
  p { margin-top: 0.75rem; overflow-wrap: anywhere; }
</style>
