<!-- A practitioner's open chart: one summary from all hospitals, below whatever is missing from it. -->
<script lang="ts">
  import { identityOf, joinTexts } from '../clinical/fhir'
  import Summary from '../clinical/Summary.svelte'
  import Title from '../parts/Title.svelte'
  import Trouble from '../parts/Trouble.svelte'
  import { shown, words } from '../words'
  import { absencesOf } from './absences'
  import EmergencyNotes from './EmergencyNotes.svelte'
  import HospitalNotes from './HospitalNotes.svelte'
  import SecondSignature from './SecondSignature.svelte'
  import { Declined, FACTOR_NEEDED, type Me, SIGNED_OUT, signInAgain } from './server'
  import { type WholeChart } from './whole-chart.svelte'
  import { told } from './words'
  import { chartWords } from '../clinical/words'

  /** `id` is what the practitioner has typed to find the patient. */
  const { me, whole, id, onclose }: { me: Me; whole: WholeChart; id: string; onclose: () => void } = $props()
  const said = told.hospitals
  const { chart, found, reader } = $derived(whole)
  const known = $derived({ patient: found.patient, number: found.number, id })
  const hasFailed = $derived(!chart.entries.length && !chart.isLoading && chart.feeds.every((one) => one.trouble))
  const isNameless = $derived(!found.patient && !chart.of('patient').length && !chart.status('patient').isLoading)
  const name = $derived(identityOf(chart.of('patient')[0]?.resource ?? found.patient ?? {}).name)
  const tabTitle = $derived(joinTexts([name, chartWords.number(found.number ?? id), told.charts.heading], ' · '))

  const absent = $derived(absencesOf(whole))
  const behind = $derived(chart.feeds.filter((feed) => feed.unopened.length))
  const waiting = $derived(
    behind.map(({ source, unopened }) =>
      said.newRecords(source.name, shown.list(unopened.map((one) => chartWords.sections[one]))),
    ),
  )
</script>

<!-- The browser's history keeps a tab's last title. -->
<svelte:window onpagehide={() => (document.title = told.charts.heading)} />

{#snippet explain(error: unknown, hospital = '')}
  {#if error instanceof Declined}
    <p class="note error" role="alert">
      {#if hospital}<strong>{error.status >= 500 ? said.silent(hospital) : `${hospital}:`}</strong>{/if}
      {error.message}
      {#if error.status === SIGNED_OUT}
        <a href="./staff/sign-in">{told.session.signIn}</a>
      {:else if error.status === FACTOR_NEEDED}
        <a href={signInAgain(me)} target="_blank">{told.charts.againInTab}</a>
      {/if}
    </p>
  {:else}
    <Trouble {error} about={hospital && `${hospital}: `} />
  {/if}
{/snippet}

{#snippet notes()}
  <HospitalNotes {whole} {explain} />
  {#if waiting.length}
    <div class="note warning" role="status">
      {#each new Set(waiting) as sentence (sentence)}<p><strong>{sentence}</strong></p>{/each}
      <p class="actions">
        <button class="quiet danger" onclick={() => chart.refresh('asked')}>{said.breakAgain}</button>
        <span class="small">{said.reviewed}</span>
      </p>
    </div>
  {/if}
  {#if reader.purpose === 'BTG'}<EmergencyNotes {whole} organisation={me.organisation} />{/if}
{/snippet}

<div class="row chart-title">
  <Title text={told.charts.heading} {tabTitle} />
  {#if reader.purpose === 'BTG'}<span class="badge danger">{told.fields.emergency}</span>{/if}
  <button class="close quiet" onclick={onclose}>{told.charts.close}</button>
</div>
{#each whole.identities as hospital (hospital)}
  {#if hospital.need && hospital.place?.pid}
    <SecondSignature
      need={hospital.need}
      persona={reader.persona}
      purpose={reader.purpose}
      pid={hospital.place.pid}
      number={hospital.place.number}
      hospital={hospital.name}
      onconfirmed={(confirmation) => whole.confirm(hospital, confirmation)}
    />
  {/if}
{/each}
{#if hasFailed}
  {#each chart.failures as [hospital, error] (hospital)}{@render explain(error, hospital)}{/each}
  {@render notes()}
  {#each absent.reasons as reason (reason)}<p class="note info">{reason}</p>{/each}
  <p class="lead">{told.charts.nothing}</p>
  <p class="actions"><button onclick={chart.retry}>{words.errors.again}</button></p>
{:else}
  {#if isNameless}<p class="note warning">{told.charts.nameless}</p>{/if}
  <Summary {chart} {known} {explain} {notes} {absent} printedBy={me.name} />
{/if}

<style>
  .close {
    margin-left: auto;
  }
  @media print {
    .close {
      display: none;
    }
  }
</style>
