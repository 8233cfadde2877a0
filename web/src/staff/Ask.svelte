<!-- A practitioner finds a patient and reads the chart. Records are open only while this screen shows them. -->
<script lang="ts">
  import { onDestroy, onMount, untrack } from 'svelte'
  import { dateText, identityOf } from '../clinical/fhir'
  import { type Persona } from '../core/keyring'
  import { type Ledger } from '../ledger'
  import Table from '../parts/Table.svelte'
  import { Task } from '../parts/task.svelte'
  import Title from '../parts/Title.svelte'
  import Trouble from '../parts/Trouble.svelte'
  import { shown, words } from '../words'
  import PatientChart from './PatientChart.svelte'
  import { Declined, FACTOR_NEEDED, type Me, SIGNED_OUT, signInAgain } from './server'
  import { type Found, findPatient } from './sources'
  import { type Link, WholeChart } from './whole-chart.svelte'
  import { told } from './words'

  /** With `patient`, a number or id, that chart opens at once. `links` are her ids at other hospitals. */
  const { me, ledger, persona, isEmergency, patient, links = [], onclose }: { me: Me; ledger: Ledger; persona: Persona; isEmergency: boolean; patient?: string; links?: readonly Link[]; onclose?: () => void } = $props()
  const PURPOSES = Object.entries(told.charts.purposes)
  const task = new Task()

  let text = $state('')
  let purpose = $state('TREAT')
  let reason = $state('')
  let found = $state.raw<Found>()
  let opened = $state.raw<{ whole: WholeChart; id: string }>()
  let isDestroyed = false

  const find = (wanted: string) => task.run(async () => {
    const reader = { ledger, persona, ...(isEmergency ? { purpose: 'BTG', reason } : { purpose, reason: null }) }
    found = undefined
    found = await findPatient(reader, wanted)
    if (!found.exact || isDestroyed) return
    opened = { whole: new WholeChart(reader, found.exact, found.hospitals!, found.links ?? links), id: wanted.split(/[|,]/).at(-1)! }
  })

  function onsubmit(event: Event) {
    event.preventDefault()
    void find(text)
  }

  /** The next patient must not inherit this one's emergency reason. */
  function close() {
    opened?.whole.close()
    opened = found = undefined
    text = reason = ''
    onclose?.()
  }

  onMount(() => void (patient && find(patient)))
  onDestroy(() => {
    isDestroyed = true
    opened?.whole.close()
  })
  $effect(() => {
    const [whole, all] = [opened?.whole, links]
    untrack(() => whole?.follow(all))
  })
</script>

{#snippet explain(error: unknown)}
  {#if error instanceof Declined}
    <p class="note error" role="alert">
      {error.message}
      {#if error.status === SIGNED_OUT}<a href="./staff/sign-in">{told.session.signIn}</a>{:else if error.status === FACTOR_NEEDED}<a href={signInAgain(me)} target="_blank">{told.charts.againInTab}</a>{/if}
    </p>
  {:else}
    <Trouble {error} />
  {/if}
{/snippet}

{#if opened}
  {#key opened}<PatientChart {me} whole={opened.whole} id={opened.id} onclose={close} />{/key}
{:else}
  {#if isEmergency}
    <Title text={told.nav.emergency} lead={told.charts.emergencyLead} />
    <p class="note {me.hasFreshFactor ? 'info' : 'warning'} narrow">{told.charts.factor} <a href={signInAgain(me)}>{told.charts.again}</a></p>
  {:else}
    <Title text={told.charts.title} lead={told.charts.lead} />
  {/if}
  {#if !isEmergency || me.hasFreshFactor}
    <form class="card narrow" {onsubmit}>
      <label class="field">{told.charts.query} <input required autocomplete="off" spellcheck="false" maxlength="512" aria-describedby="search-hint" bind:value={text} /></label>
      <p id="search-hint" class="soft small">{told.charts.hint} {isEmergency ? told.charts.stranger : ''}</p>
      {#if isEmergency}
        <label class="field">{told.charts.reason} <textarea required rows="3" maxlength="1000" spellcheck="false" bind:value={reason}></textarea></label>
      {:else}
        <label class="field">{told.fields.purpose} <select bind:value={purpose}>{#each PURPOSES as [value, name] (value)}<option {value}>{name}</option>{/each}</select></label>
      {/if}
      <p class="actions">
        <button class="solid" class:danger={isEmergency} aria-disabled={task.isBusy}>{isEmergency ? told.charts.breakGlass : told.charts.find}</button>
        <span role="status">{task.isBusy ? words.working : found ? told.charts.matches(found.matches.length) : ''}</span>
      </p>
      {#if task.trouble}{@render explain(task.trouble)}{/if}
    </form>
  {/if}
  {#if found}
    <div class="card narrow">
      {#if found.matches.length}
        <Table label={told.charts.matching} columns={[told.fields.name, told.fields.birthDate, told.fields.number, told.fields.chart]}>
          {#each found.matches as match (match.key)}
            {@const { name, birthDate, gender } = identityOf(match.patient)}
            <tr>
              <th scope="row">{name} <span class="soft small">{gender}</span></th>
              <td class="number">{birthDate && dateText(birthDate)}</td>
              <td>{match.number}</td>
              <td><button class="quiet" class:danger={isEmergency} aria-label={told.charts.openOf(name)} onclick={() => find(match.key)}>{told.charts.open}</button></td>
            </tr>
          {/each}
        </Table>
      {:else}
        <p><strong>{told.charts.nobody}</strong></p>
      {/if}
      {#if found.isGatewaySilent}<p class="note warning">{told.charts.gatewaySilent}</p>{/if}
      {#if found.unasked?.length}<p class="note warning">{told.charts.unasked(shown.list(found.unasked))}</p>{/if}
      {#if !found.isComplete}<p class="note warning">{told.charts.incomplete}</p>{/if}
      <p class="empty small">{told.charts.limits}</p>
    </div>
  {/if}
{/if}

<style>
  .narrow { max-width: 44.5rem; }
</style>
