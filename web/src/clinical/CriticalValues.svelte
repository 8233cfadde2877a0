<!-- The alarm above the summary: every critical value among the latest of each test. -->
<script lang="ts">
  import Badges from './Badges.svelte'
  import { getSummary } from './context'
  import EntryName from './EntryName.svelte'
  import { criticalOf, seriesOf } from './series'
  import When from './When.svelte'
  import { chartWords } from './words'

  const summary = getSummary()
  const critical = $derived(seriesOf(summary.chart.entries).flatMap(criticalOf))
</script>

{#if critical.length}
  <div class="note alarm">
    {#each critical as entry (entry.record)}
      <p>
        {chartWords.critical}
        <EntryName {entry} /> <strong>{entry.measurement.value}</strong>
        <Badges badges={entry.badges.filter((one) => one.tone === 'warning')} /> · <When {entry} />
      </p>
    {/each}
  </div>
{/if}
