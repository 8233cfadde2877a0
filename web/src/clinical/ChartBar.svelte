<!-- Where a chart comes from and what it may lack, in one line that opens to the details. It refreshes and prints. -->
<script lang="ts">
  import { type Snippet, onMount } from 'svelte'
  import { locale } from '../language'
  import { repeat } from '../parts/repeat'
  import { shown, words } from '../words'
  import { type Chart } from './chart.svelte'
  import { getSummary } from './context'
  import { sourceWords } from './words'

  interface Props {
    chart: Chart
    printedBy?: string
    /** Short names for whatever may be missing, which `children` explains. */
    lacking: string[]
    children: Snippet
    views: Snippet
  }

  const { chart, printedBy, lacking, children, views }: Props = $props()
  const told = sourceWords
  const summary = getSummary()
  const MINUTE_MS = 60_000
  const OLD_MINUTES = 15
  const TICK_MS = 10_000
  const format = new Intl.DateTimeFormat(locale, { dateStyle: 'medium', timeStyle: 'long' })
  const relative = new Intl.RelativeTimeFormat(locale)

  let nowMs = $state(Date.now())
  let checkedMs = Date.now()
  const minutes = $derived(Math.floor((nowMs - (chart.loadedMs ?? nowMs)) / MINUTE_MS))
  const answered = $derived(new Set(chart.entries.map((one) => one.source.name)))

  async function tick() {
    nowMs = Date.now()
    if (nowMs - checkedMs < MINUTE_MS) return
    checkedMs = nowMs
    void chart.refresh('watch')
  }

  onMount(() => repeat(TICK_MS, tick))
</script>

<svelte:document onvisibilitychange={() => document.hidden || tick()} />
<svelte:window onbeforeprint={() => (nowMs = Date.now())} />

<div class="row small bar">
  <details>
    <summary>
      {#if answered.size}<strong>{told.from(shown.list([...answered].sort()))}</strong>{:else}{told.sources}{/if}
      {#if lacking.length}{told.lacking(lacking.join('; '))}{/if}
      {#if minutes > 0}
        <span class="badge" class:warning={minutes >= OLD_MINUTES}>
          {minutes < 120 ? relative.format(-minutes, 'minute') : relative.format(-Math.floor(minutes / 60), 'hour')}
        </span>
      {/if}
    </summary>
    <p>
      {#if chart.loadedMs}{told.asOf(format.format(chart.loadedMs))}{/if}
      {#if summary.isPrinting}{told.printed(format.format(nowMs))} {printedBy}{/if}
    </p>
    {@render children()}
  </details>
  <p class="actions">
    {@render views()}
    <button class="quiet" aria-disabled={chart.isRefreshing} onclick={() => chart.refresh('asked')}>
      {chart.isRefreshing ? told.refreshing : told.refresh}
    </button>
    <button class="quiet" onclick={() => print()}>{words.emergency.print}</button>
  </p>
</div>
{#if chart.awaited.length}<p class="note warning small" role="status">{told.waiting(shown.list(chart.awaited))}</p>{/if}

<style>
  .bar {
    align-items: start;
    margin-top: 0.5rem;
  }
  details {
    flex: 1 1 22rem;
  }
  details > :global(p) {
    margin: 0 0 0.4rem 1.2rem;
  }
  .actions {
    gap: 0.4rem;
    margin-top: 0;
  }
</style>
