<!-- Below the list of medicines: the records that no row has, although they may change what the list means. -->
<script lang="ts">
  import Badges from './Badges.svelte'
  import { getSummary } from './context'
  import EntryName from './EntryName.svelte'
  import { unlistedDoses, unmatchedStops } from './medicines'
  import When from './When.svelte'
  import { clinicalWords } from './words'

  const told = clinicalWords
  const summary = getSummary()
  const orders = $derived(summary.chart.of('medicines'))
  const notes = $derived([
    { text: told.unmatchedStops, entries: unmatchedStops(orders) },
    { text: told.unlistedDoses, entries: unlistedDoses(orders, summary.chart.of('doses')) },
  ])
</script>

{#each notes.filter((one) => one.entries.length) as { text, entries } (text)}
  <div class="note small">
    <p>{text}</p>
    {#each entries as entry (entry.record)}
      <p><EntryName {entry} /> <Badges badges={entry.badges.filter((one) => one.tone)} /> <When {entry} /></p>
    {/each}
  </div>
{/each}

<style>
  div {
    margin-top: 0.6rem;
  }
</style>
