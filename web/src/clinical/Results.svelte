<!-- The latest value of each test, with its flag, reference range and trend. -->
<script lang="ts">
  import Table from '../parts/Table.svelte'
  import Badges from './Badges.svelte'
  import { getSummary } from './context'
  import Curve from './Curve.svelte'
  import EntryName from './EntryName.svelte'
  import LatestValues from './LatestValues.svelte'
  import { type Series, latestOf, previousOf, trendOf } from './series'
  import When from './When.svelte'
  import { chartWords } from './words'

  const { all }: { all: Series[] } = $props()
  const told = chartWords
  const ARROWS = { up: '↑', down: '↓', same: '=' }
  const ROWS = 12
  const summary = getSummary()
  let showsAll = $state(false)
  const visible = $derived(all.filter((series, at) => showsAll || summary.isPrinting || at < ROWS || latestOf(series).values.some((value) => value.badges.some((one) => one.tone))))
</script>

<Table label={told.sections.results} columns={[told.columns.name, told.columns.value, told.columns.range, told.columns.trend, told.columns.date]}>
  {#each visible as series (series[0]!.record)}
    {@const entry = series[0]!}
    {@const trend = trendOf(series)}
    {@const previous = previousOf(series)}
    <tr>
      <th scope="row"><EntryName {entry} /></th>
      <td><LatestValues {series} /></td>
      <td><span class="range soft">{entry.measurement.range}</span></td>
      <td>
        {#if previous}
          <Curve {series} size="spark" />
          {#if trend}<span aria-hidden="true">{ARROWS[trend]}</span>{/if}
          <span class="soft">{told.trends[trend ?? 'other'](previous.measurement.value || told.noValue)}</span>
          <Badges badges={previous.badges.filter((one) => one.tone === 'danger')} />
        {/if}
      </td>
      <td><When {entry} /></td>
    </tr>
  {/each}
</Table>
{#if visible.length < all.length}<p><button class="quiet" onclick={() => (showsAll = true)}>{told.showMore(all.length - visible.length)}</button></p>{/if}

<style>
  .range { white-space: pre-line; }
  @media (width > 40rem) {
    th { width: 24%; }
  }
</style>
