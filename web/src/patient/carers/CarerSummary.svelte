<!-- The clinical summary from the vaults at which a carer may read. -->
<script lang="ts">
  import { onMount } from 'svelte'
  import { Chart } from '../../clinical/chart.svelte'
  import Summary from '../../clinical/Summary.svelte'
  import { shown, words } from '../../words'
  import { consentWords } from '../consent-words'
  import { type Appointment } from './appointments'
  import { carerSource } from './reading'

  const { appointments, isPartial }: { appointments: Appointment[]; isPartial: boolean } = $props()
  const chart = new Chart()
  /** The hospitals that have records outside a vault. A gateway serves patients and staff, but not proxies. */
  let closed = $state.raw<string[]>()
  let turn: Promise<unknown> = Promise.resolve()

  function inTurn<T>(work: () => Promise<T>): Promise<T> {
    const result = turn.then(work, work)
    turn = result
    return result
  }

  /** If the hospital's portal does not answer, its vault is tried, so that the summary reports the failure. */
  async function add(appointment: Appointment): Promise<string[]> {
    const { self, hospital } = appointment
    const offered = await self.ledger
      .recordSources(hospital.organisation)
      .catch(() => ({ vault: true, gateway: false }))
    if (offered.vault) void chart.add(carerSource(appointment, inTurn))
    return offered.gateway || !offered.vault ? [hospital.name] : []
  }

  onMount(() => {
    void Promise.all(appointments.map(add)).then((names) => {
      closed = names.flat()
      chart.lacksSources = isPartial || closed.length > 0
    })
    return () => chart.close()
  })
</script>

{#if !closed}
  <p role="status">{words.working}</p>
{:else}
  {#if closed.length}<p class="note warning">{consentWords.carers.closed(shown.list(closed))}</p>{/if}
  {#if chart.hospitals.length}<Summary {chart} />{/if}
{/if}
