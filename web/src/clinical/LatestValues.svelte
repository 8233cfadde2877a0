<!-- All values that a test has for its latest time, and below them the reports that these replace. -->
<script lang="ts">
  import Badges from './Badges.svelte'
  import { getSummary } from './context'
  import { isDangerous } from './entries'
  import { type Series, latestOf } from './series'
  import { clinicalWords } from './words'

  const { series }: { series: Series } = $props()
  const told = clinicalWords
  const summary = getSummary()
  const { values, replaced } = $derived(latestOf(series))
  const hasSeveralSources = $derived(new Set([...values, ...replaced].map((one) => one.source.name)).size > 1)
</script>

{#each [...values, ...replaced] as entry, at (entry.record)}
  {@const isReplaced = at >= values.length}
  <div class={[at === 0 && 'first', isReplaced && 'soft small']}>
    {#if isReplaced}
      {told.replacedValue(entry.measurement.value || told.noValue)}
    {:else}
      <strong class:late={isDangerous(entry)}>{entry.measurement.value || told.noValue}</strong>
    {/if}
    <Badges badges={isReplaced ? entry.badges.map(({ text }) => ({ text, tone: '' })) : entry.badges} />
    {#if hasSeveralSources}<span class="badge info">{entry.source.name}</span>{/if}
    {#if at > 0}
      <button class="quiet" aria-haspopup="dialog" onclick={() => summary.open(entry)}>
        {told.columns.details}
      </button>
    {/if}
    {#if entry.measurement.range && entry.measurement.range !== series[0]!.measurement.range}
      <p class="soft small">{told.columns.range}: {entry.measurement.range}</p>
    {/if}
    {#if entry.measurement.facts}<p class="small">{entry.measurement.facts}</p>{/if}
  </div>
{/each}

<style>
  strong {
    font-size: var(--value, inherit);
  }
  strong,
  p {
    white-space: pre-line;
    overflow-wrap: anywhere;
  }
  button.quiet {
    min-height: 1.5rem;
    padding-block: 0;
  }
  @media (max-width: 40rem) {
    .first {
      display: inline;
    }
  }
</style>
