<!-- A table of entries. Long ones show `step` rows at first. -->
<script lang="ts">
  import Table from '../parts/Table.svelte'
  import Badges from './Badges.svelte'
  import { getSummary } from './context'
  import { type Entry } from './entries'
  import EntryName from './EntryName.svelte'
  import When from './When.svelte'
  import { chartWords } from './words'

  const told = chartWords
  const { entries, label, detail = told.columns.details, step = Infinity }: { entries: readonly Entry[]; label: string; detail?: string; step?: number } = $props()
  const hasDetails = $derived(entries.some((one) => one.detail))
  const summary = getSummary()
  let added = $state(0)
</script>

{#if entries.length}
  <Table {label} columns={[told.columns.name, ...(hasDetails ? [detail] : []), told.columns.date]}>
    {#each entries.slice(0, summary.isPrinting ? Infinity : step + added) as entry (entry.record)}
      <tr>
        <th scope="row"><EntryName {entry} /><Badges badges={entry.badges} /></th>
        {#if hasDetails}<td class="detail">{entry.detail}</td>{/if}
        <td class="date"><When {entry} /></td>
      </tr>
    {/each}
  </Table>
  {#if entries.length > step + added}<p><button class="quiet" onclick={() => (added += 200)}>{told.showMore(entries.length - step - added)}</button></p>{/if}
{/if}

<style>
  .detail { white-space: pre-line; overflow-wrap: anywhere; }
  @media (width > 40rem) {
    .detail { width: 34%; }
    .date { width: 5.5rem; }
  }
</style>
