<!-- The entries of all sections and hospitals, newest first. -->
<script lang="ts">
  import Table from '../parts/Table.svelte'
  import { shown } from '../words'
  import Badges from './Badges.svelte'
  import { getSummary } from './context'
  import EntryName from './EntryName.svelte'
  import { SECTIONS, SELECTORS } from './sections'
  import When from './When.svelte'
  import { chartWords } from './words'

  const told = chartWords
  const summary = getSummary()
  const CLINICAL = SECTIONS.filter((one) => !SELECTORS[one].priority && !['patient', 'drugs', 'billing'].includes(one))
  const ROWS = 100
  let filter = $state('')
  let count = $state(ROWS)

  const entries = $derived(summary.chart.entries.filter((one) => {
    const text = `${one.title} ${one.detail} ${told.sections[one.section]} ${one.source.name}`
    return CLINICAL.includes(one.section) && text.toLowerCase().includes(filter.trim().toLowerCase())
  }))
  const unfinished = $derived(CLINICAL.filter((one) => summary.chart.status(one).hasMore))
  const failed = $derived(CLINICAL.flatMap((one) => summary.chart.status(one).failed))
</script>

<section class="card" aria-label={told.views.timeline}>
  <h2>{told.views.timeline}</h2>
  {#if failed.length}<p class="note warning small">{told.missing(shown.list(failed))}</p>{/if}
  {#if unfinished.length}
    <p class="row soft small">
      {told.unfinished(unfinished.map((one) => told.sections[one]).join('; '))}
      <button class="quiet" onclick={() => summary.chart.loadOlder(unfinished)}>{told.older}</button>
    </p>
  {/if}
  <label class="field">{told.filter} <input type="search" bind:value={filter} /></label>
  {#if entries.length}
    <Table label={told.views.timeline} columns={[told.columns.name, told.columns.details, told.columns.kind, told.columns.date]}>
      {#each entries.slice(0, count) as entry (entry.record)}
        <tr>
          <th scope="row"><EntryName {entry} /><Badges badges={entry.badges} /></th>
          <td class="detail">{entry.detail}</td>
          <td class="soft">{told.sections[entry.section]}</td>
          <td class="number"><When {entry} /></td>
        </tr>
      {/each}
    </Table>
    {#if entries.length > count}<p><button class="quiet" onclick={() => (count += ROWS)}>{told.showMore(entries.length - count)}</button></p>{/if}
  {:else}
    <p class="empty">{told.noMatch}</p>
  {/if}
</section>

<style>
  .detail { white-space: pre-line; }
</style>
