<!-- The clinical summary that doctors and patients share. -->
<script lang="ts">
  import { type Snippet } from 'svelte'
  import Trouble from '../parts/Trouble.svelte'
  import { shown, words } from '../words'
  import BannerWarnings from './BannerWarnings.svelte'
  import { type Chart } from './chart.svelte'
  import ChartBar from './ChartBar.svelte'
  import { setSummary } from './context'
  import CriticalValues from './CriticalValues.svelte'
  import { type Entry } from './entries'
  import EntryDialog from './EntryDialog.svelte'
  import { type Json, dateText, identityOf, joinTexts } from './fhir'
  import { Printing } from './printing.svelte'
  import SectionCard from './SectionCard.svelte'
  import { SECTIONS, SELECTORS, type Section } from './sections'
  import Timeline from './Timeline.svelte'
  import { clinicalWords, sourceWords } from './words'

  interface Props {
    chart: Chart
    /** What is known about the patient before any record is open: a FHIR Patient, the hospital's number, the ledger's id. */
    known?: { patient?: Json; number?: string | null; id?: string }
    /** Further controls in an entry's dialog. */
    actions?: Snippet<[Entry]>
    /** Shows an error and the hospital that it is about, if `Trouble` does not know all that can occur. */
    explain?: Snippet<[unknown, string]>
    /** Further warnings for the top. */
    notes?: Snippet
    /** The hospitals whose records are not here although nothing has failed, and the reasons. */
    absent?: { names: string[]; reasons: string[] }
    printedBy?: string
    /** For a patient: the one section to show, without the lines that are meant for clinicians. */
    only?: Section
  }

  const { chart, known = {}, actions, explain, notes, absent, printedBy, only }: Props = $props()
  const told = clinicalWords
  const ROWS: Record<'summary' | 'more', Section[][]> = {
    summary: [['results'], ['vitals'], ['letters']],
    more: [['visits', 'vaccinations'], ['doses', 'other'], ['family', 'billing'], ['patient', 'drugs']],
  }
  const FIRST_COLUMNS: Section[][] = [['allergies'], ['medicines'], ['alerts', 'problems']]
  let view = $state<keyof typeof told.views>('summary')
  let opened = $state.raw<Entry>()

  const printing = new Printing()
  const alone = $derived(printing.isActive ? undefined : only)

  setSummary({ get chart() { return chart }, get isPrinting() { return printing.isActive }, open: (entry) => (opened = entry) })

  const identities = $derived(chart.of('patient').flatMap(({ resource, source }) => (resource?.resourceType === 'Patient' ? { ...identityOf(resource), hospital: source.name } : [])))
  const who = $derived(identities[0] ?? identityOf(known.patient ?? {}))
  const name = $derived(who.name || (chart.status('patient').isLoading ? told.empty.loading : told.nameless))
  const born = $derived(who.birthDate && told.born(dateText(who.birthDate)))
  const numbers = $derived(identities.map((one) => one.number && (chart.hospitals.length > 1 ? `${one.number} (${one.hospital})` : one.number)))
  const number = $derived(known.number || joinTexts(numbers) || known.id)
  const birthDates = $derived([...new Set(identities.map((one) => one.birthDate).filter(Boolean))])
  const deathDates = $derived(joinTexts(identities.map((one) => one.deathDate && dateText(one.deathDate))))
  const uncovered = $derived(SECTIONS.filter((one) => one !== 'drugs' && !SELECTORS[one].priority && chart.status(one).isUncovered))
  const stale = $derived(new Map(chart.feeds.filter((one) => one.staleTrouble).map((one) => [one.source.name, one.staleTrouble])))
  const explained = $derived([...chart.failures.keys(), ...chart.unreached, ...chart.feeds.filter((one) => one.unopened.length).map((one) => one.source.name)])
  const patchy = $derived(chart.incomplete.filter((one) => !explained.includes(one)))
  const silent = $derived(chart.isLoading || (uncovered.length && chart.hospitals.length < 2) ? [] : chart.hospitals.filter((name) => !chart.failures.has(name) && !chart.entries.some((one) => one.source.name === name)))
  const lacking = $derived([...new Set([...chart.incomplete, ...silent, ...(absent?.names ?? []), ...(uncovered.length ? [sourceWords.uncovered] : chart.isLimited ? [sourceWords.sensitive] : [])])])
</script>

<svelte:window onbeforeprint={() => printing.begin(joinTexts([name, born, number && told.number(number)], ' · '))} onafterprint={() => printing.end()} />

{#snippet trouble(error: unknown, hospital = '')}
  {#if explain}{@render explain(error, hospital)}{:else}<Trouble {error} about={hospital && `${hospital}: `} />{/if}
{/snippet}

<section class="banner" aria-label={told.patient}>
  <p class="name">{name} {#if identities.some((one) => one.isDeceased)}<span class="badge warning">{deathDates ? told.deceasedOn(deathDates) : told.deceased}</span>{/if}</p>
  <p class="about">{joinTexts([born, who.gender, number && told.number(number)], ' · ')}</p>
  {#if !alone}<BannerWarnings />{/if}
</section>

<ChartBar {chart} {printedBy} {lacking}>
  {#each absent?.reasons ?? [] as reason (reason)}<p>{reason}</p>{/each}
  {#if uncovered.length || chart.isLimited}
    <p>
      {#if uncovered.length}{told.uncovered(uncovered.map((one) => told.sections[one]).join('; '))}{/if}
      {#if chart.isLimited}{told.limited}{/if}
      {told.noHint}
    </p>
  {/if}
  {#if silent.length}<p>{told.nothingFrom(shown.list(silent))}</p>{/if}
  {#if chart.hospitals.length > 1}<p>{told.sections.medicines}: {told.severalLists}</p>{/if}
  {#snippet views()}
    <span class="soft loading" role="status">{chart.isLoading ? told.empty.loading : ''}</span>
    {#each alone ? [] : Object.entries(told.views) as [key, label] (key)}<button class="quiet" aria-pressed={view === key} onclick={() => (view = key as typeof view)}>{label}</button>{/each}
  {/snippet}
</ChartBar>
{#if birthDates.length > 1}<p class="note alarm" role="alert">{told.mismatch(shown.list(birthDates.map(dateText)))}</p>{/if}
{#if !alone || alone === 'results'}<CriticalValues />{/if}
{#each chart.failures as [hospital, error] (hospital)}{@render trouble(error, hospital)}{/each}
{#if chart.failures.size}<p class="actions"><button onclick={chart.retry}>{words.errors.again}</button></p>{/if}
{#each stale as [hospital, error] (hospital)}
  <p class="note warning" role="status">{sourceWords.stale(hospital)}</p>
  {@render trouble(error)}
{/each}
{#if patchy.length}<p class="note warning" role="status">{sourceWords.patchy(shown.list(patchy))}</p>{/if}
{@render notes?.()}
{#if alone}
  {#key alone}<SectionCard section={alone} />{/key}
{:else if view === 'timeline' && !printing.isActive}
  <Timeline />
{:else}
  {#if view === 'summary' || printing.isActive}
    <div class="columns">
      {#each FIRST_COLUMNS as sections (sections)}<div>{#each sections as section (section)}<SectionCard {section} />{/each}</div>{/each}
    </div>
  {/if}
  {#each printing.isActive || view === 'timeline' ? Object.values(ROWS).flat() : ROWS[view] as sections (sections)}
    <div class="grid">{#each sections as section (section)}<SectionCard {section} />{/each}</div>
  {/each}
{/if}
<p class="soft small unreviewed">{told.unreviewed}</p>
{#if opened}
  {#key opened}<EntryDialog entry={opened} whose={joinTexts([name, born], ' · ')} onclose={() => (opened = undefined)} {actions} {trouble} />{/key}
{/if}

<style>
  .banner { position: sticky; top: 0; z-index: 2; display: flex; flex-wrap: wrap; align-items: baseline; gap: 0.1rem 1.25rem; margin-top: 1rem; padding: 0.6rem clamp(0.8rem, 2vw, 1.25rem); background: var(--card); border: 1px solid var(--edge); border-radius: var(--radius); box-shadow: 0 2px 8px rgb(0 0 0 / 10%); }
  .banner p { min-width: 0; }
  .name { font-size: 1.35rem; font-weight: 700; line-height: 1.2; }
  .unreviewed { margin-top: 1rem; }
  .loading:empty { position: absolute; }
  .about { flex-grow: 1; }
  .grid { --column: 27rem; }
  .actions { margin-top: 1rem; gap: 0.4rem; }
  /* On a desktop, the three lists stand side by side, and each row runs on like a sentence. */
  @media screen and (width > 64rem) {
    .banner { margin-top: 0.5rem; }
    .columns :global(.card) { margin-top: 0.6rem; padding: 0.6rem 0.9rem; }
    .columns { display: grid; grid-template-columns: repeat(3, minmax(0, 1fr)); gap: 0.6rem; }
    /* A document's wide table needs more room, or its last column, often the status, would be out of sight. */
    .columns:global(:has(div > .quoted tr > :nth-child(4))) { grid-template: auto 1fr / repeat(2, minmax(0, 1fr)); row-gap: 0; }
    .columns > :nth-child(2) { grid-row: span 2; }
    .columns :global(.quoted table) { font-size: 0.85rem; }
    .columns :global(.quoted :is(th, td)) { padding: 0.15rem 0.3rem; }
    .columns :global(.stacks thead) { position: absolute; width: 1px; height: 1px; overflow: hidden; clip-path: inset(50%); }
    .columns :global(.stacks tbody tr) { display: flex; flex-wrap: wrap; align-items: baseline; column-gap: 0.5rem; padding: 0.1rem 0; }
    .columns :global(.stacks tbody :is(th, td)) { width: auto; padding: 0; }
    .columns > :first-child :global(.detail[data-label]::before), .columns :global(.dose[data-label]::before) { content: attr(data-label) ': '; color: var(--soft); }
    .columns :global(.stacks .date) { margin-left: auto; font-size: 0.8rem; }
  }
  @media (max-width: 40rem) {
    .name { font-size: 1.1rem; }
    .about { font-size: 0.8rem; line-height: 1.25; }
  }
  @media (max-height: 24rem), print {
    .banner { position: static; }
  }
  @media print {
    .banner { box-shadow: none; }
    .grid { display: block; }
    /* A curve is not drawn again for the page, and must not lose its newest values at the edge. */
    .grid :global([role='img'] :is(div, canvas)) { width: 100% !important; height: 100% !important; object-fit: contain; }
    .grid > :global(.card) { margin-top: 0.5rem; }
  }
</style>
