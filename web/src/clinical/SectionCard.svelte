<!-- One section of the summary: its current entries, the ended ones folded away, and why anything may be missing. -->
<script lang="ts">
  import { shown } from '../words'
  import { alertsOf } from './alerts'
  import { allergiesOf } from './allergies'
  import { completenessOf } from './completeness'
  import { getSummary } from './context'
  import Curve from './Curve.svelte'
  import { dangerousFirst, isDangerous } from './entries'
  import Entries from './Entries.svelte'
  import EntryName from './EntryName.svelte'
  import LatestValues from './LatestValues.svelte'
  import { medicinesOf } from './medicines'
  import MedicineNotes from './MedicineNotes.svelte'
  import Medicines from './Medicines.svelte'
  import Quotations from './Quotations.svelte'
  import Results from './Results.svelte'
  import { SELECTORS, type Section } from './sections'
  import { seriesOf } from './series'
  import When from './When.svelte'
  import { clinicalWords } from './words'

  const { section }: { section: Section } = $props()
  const told = clinicalWords
  const id = $props.id()
  const summary = getSummary()
  const DETAILS: Partial<Record<Section, string>> = { allergies: told.columns.reaction, medicines: told.columns.dose, doses: told.columns.dose }
  const ROWS = 6

  const label = $derived(told.sections[section])
  const isEssential = $derived(SELECTORS[section].isEssential && section !== 'drugs')
  const alerts = $derived(section === 'alerts' ? alertsOf(summary.chart.entries) : null)
  const entries = $derived(alerts ? [...alerts.current, ...alerts.ended] : section === 'allergies' ? allergiesOf(summary.chart.of(section)) : summary.chart.of(section))
  const status = $derived(completenessOf(summary.chart, section))
  const all = $derived(section === 'results' || section === 'vitals' ? seriesOf(entries) : [])
  const medicines = $derived(section === 'medicines' ? medicinesOf(entries) : null)
  const listed = $derived(medicines ? [] : (alerts?.current ?? entries.filter((one) => one.isCurrent && !(all.length && one.measurement)).sort(dangerousFirst)))
  const ended = $derived((alerts ?? medicines)?.ended ?? entries.filter((one) => !one.isCurrent))
  // A letter that was never meant to be read here is named only where the section would otherwise look empty.
  const quotations = $derived(summary.chart.quotations(section).filter((one) => one.section || one.hasFailed || ended.length === entries.length))
  const isQuoted = $derived(quotations.some((one) => one.section))
  const isUrgent = $derived(alerts ? alerts.warnings.length > 0 : section === 'allergies' && listed.some(isDangerous))
</script>

<section class="card" class:urgent={isUrgent} aria-labelledby={id} aria-busy={status.isLoading}>
  <h2 {id}>{label}</h2>
  {#if status.failed.length}<p class="note warning small">{told.missing(shown.list(status.failed))}</p>{/if}
  {#if !entries.length && !isQuoted}
    {#if status.emptiness !== 'failed'}<p class={status.emptiness === 'notCovered' ? 'note small' : 'empty'}>{told.empty[status.emptiness]}</p>{/if}
  {:else if status.isUncovered}
    <p class="soft small">{told.partly}</p>
  {:else if ended.length === entries.length && !isQuoted}
    <p class="empty">{told.noneCurrent}</p>
  {/if}
  {#if entries.length && status.mayLackTests}<p class="note warning small">{told.mayLackTests}</p>{/if}

  {#if all.length && section === 'results'}
    <Results {all} />
  {:else if all.length}
    <ul class="grid">
      {#each all as series (series[0]!.record)}
        {@const entry = series[0]!}
        <li>
          <EntryName {entry} />
          <LatestValues {series} />
          <p class="small"><When {entry} /></p>
          <Curve {series} size="full" />
        </li>
      {/each}
    </ul>
  {/if}
  {#if medicines?.rows.length}<Medicines rows={medicines.rows} />{/if}
  {#if medicines}<MedicineNotes />{/if}
  <Entries entries={listed} {label} detail={DETAILS[section]} step={isEssential ? Infinity : ROWS} />
  <Quotations {quotations} />

  {#if ended.length}
    <details>
      <summary class="soft small">{told.ended(ended.length)}</summary>
      <Entries entries={ended} label="{label}: {told.ended(ended.length)}" detail={DETAILS[section]} step={50} />
    </details>
  {/if}
  {#if status.isLoading && (entries.length || isQuoted)}
    <p class="empty">{told.empty.loading}</p>
  {:else if status.hasMore}
    <p class={['more row small', isEssential ? 'note warning' : 'soft']}>
      {#if entries.length}{status.unloaded.length ? told.notLoadedFrom(shown.list([...new Set(status.unloaded)])) : told.newest(entries.length)}{/if}
      <button class="quiet" onclick={() => summary.chart.loadOlder(status.unfinished)}>{entries.length && !status.unloaded.length ? told.older : told.load}</button>
    </p>
  {/if}
</section>

<style>
  .urgent { border-color: var(--alarm); box-shadow: inset 0 0 0 1px var(--alarm); }
  .urgent h2 { color: var(--alarm); }
  .grid { grid-template-columns: repeat(auto-fit, minmax(min(14rem, 100%), 1fr)); gap: 1rem 1.75rem; margin-top: 0.5rem; }
  li { --value: 1.3rem; min-width: 0; padding-top: 0.5rem; border-top: 1px solid var(--line); }
  .more, .note { margin-top: 0.6rem; }
</style>
