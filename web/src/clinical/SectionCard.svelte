<!-- One section of the summary: its current entries, the ended ones folded away, and why anything may be missing. -->
<script lang="ts">
  import { shown, words } from '../words'
  import Badges from './Badges.svelte'
  import { getSummary } from './context'
  import Curve from './Curve.svelte'
  import { isDangerous } from './entries'
  import Entries from './Entries.svelte'
  import EntryName from './EntryName.svelte'
  import { seriesOf } from './measurements'
  import Results from './Results.svelte'
  import { SELECTORS, type Section } from './sections'
  import When from './When.svelte'

  const { section }: { section: Section } = $props()
  const told = words.chart
  const id = $props.id()
  const summary = getSummary()
  const DETAILS: Partial<Record<Section, string>> = { allergies: told.columns.reaction, medicines: told.columns.dose, doses: told.columns.dose }
  const ROWS = 6

  const label = $derived(told.sections[section])
  const isEssential = $derived(SELECTORS[section].isEssential && section !== 'drugs')
  const entries = $derived(summary.chart.of(section))
  const status = $derived(summary.chart.status(section))
  const all = $derived(section === 'results' || section === 'vitals' ? seriesOf(entries) : [])
  const listed = $derived(entries.filter((one) => one.isCurrent && !(all.length && one.measurement)).sort((a, b) => +isDangerous(b) - +isDangerous(a)))
  const ended = $derived(entries.filter((one) => !one.isCurrent))
</script>

<section class="card" class:urgent={section === 'allergies' && listed.some(isDangerous)} aria-labelledby={id} aria-busy={status.isLoading}>
  <h2 {id}>{label}</h2>
  {#if status.failed.length}<p class="note warning small">{told.missing(shown.list(status.failed))}</p>{/if}
  {#if !entries.length}
    {#if status.emptiness !== 'failed'}<p class={status.emptiness === 'notCovered' ? 'note warning small' : 'empty'}>{told.empty[status.emptiness]}</p>{/if}
  {:else if status.isUncovered}
    <p class="note warning small">{told.partly}</p>
  {:else if ended.length === entries.length}
    <p class="empty">{told.noneCurrent}</p>
  {/if}

  {#if all.length && section === 'results'}
    <Results {all} />
  {:else if all.length}
    <ul class="grid">
      {#each all as series (series[0]!.record)}
        {@const entry = series[0]!}
        <li>
          <EntryName {entry} />
          <p><span class="value" class:late={isDangerous(entry)}>{entry.detail}</span><Badges badges={entry.badges} /></p>
          <p class="small"><When {entry} /></p>
          <Curve {series} size="full" />
        </li>
      {/each}
    </ul>
  {/if}
  <Entries entries={listed} {label} detail={DETAILS[section]} step={isEssential ? Infinity : ROWS} />
  {#if section === 'medicines' && new Set(listed.map((one) => one.source.name)).size > 1}<p class="note info small">{told.severalLists}</p>{/if}

  {#if ended.length}
    <details>
      <summary class="soft small">{told.ended(ended.length)}</summary>
      <Entries entries={ended} label="{label}: {told.ended(ended.length)}" detail={DETAILS[section]} step={50} />
    </details>
  {/if}
  {#if status.isLoading && entries.length}
    <p class="empty">{told.empty.loading}</p>
  {:else if status.hasMore}
    <p class={['more row small', isEssential ? 'note warning' : 'soft']}>
      {#if entries.length}{told.newest(entries.length)}{/if}
      <button class="quiet" onclick={() => summary.chart.loadOlder([section])}>{entries.length ? told.older : told.load}</button>
    </p>
  {/if}
</section>

<style>
  .urgent { border-color: var(--alarm); box-shadow: inset 0 0 0 1px var(--alarm); }
  .urgent h2 { color: var(--alarm); }
  .grid { grid-template-columns: repeat(auto-fit, minmax(min(14rem, 100%), 1fr)); gap: 1rem 1.75rem; margin-top: 0.5rem; }
  li { min-width: 0; padding-top: 0.5rem; border-top: 1px solid var(--line); }
  .value { font-size: 1.3rem; font-weight: 650; white-space: pre-line; }
  .more, .note { margin-top: 0.6rem; }
</style>
