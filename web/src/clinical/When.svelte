<!-- An entry's clinical date and, in a chart from several hospitals, its hospital. -->
<script lang="ts">
  import { getSummary } from './context'
  import { type Entry } from './entries'
  import { dateText, momentText } from './fhir'

  const { entry }: { entry: Entry } = $props()
  const summary = getSummary()
</script>

<span class="number soft">{entry.measurement || entry.section === 'doses' ? momentText(entry.date) : dateText(entry.date)}</span>
{#if summary.chart.hospitals.length > 1}<span class="badge info number">{entry.source.name}</span>{/if}
