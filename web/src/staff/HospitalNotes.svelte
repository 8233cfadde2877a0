<!-- At the top of a chart: the hospitals that have failed or are awaited, and doubts about who the patient is. -->
<script lang="ts">
  import { type Snippet } from 'svelte'
  import { identityOf } from '../clinical/fhir'
  import { shown, words } from '../words'
  import { absentIn } from './absences'
  import { type WholeChart } from './whole-chart.svelte'
  import { told } from './words'

  const { whole, explain }: { whole: WholeChart; explain: Snippet<[unknown, string]> } = $props()
  const said = told.hospitals
  const { chart, hospitals } = $derived(whole)

  const doubtful = $derived(absentIn(whole, 'doubtful'))
  const people = $derived(
    chart.of('patient').map((one) => ({
      ...identityOf(one.resource?.resourceType === 'Patient' ? one.resource : {}),
      at: one.source.name,
    })),
  )
  const named = $derived(people.filter((one) => one.name))
  const hasOtherNames = $derived(
    new Set(named.map((one) => one.at)).size > 1 && new Set(named.map((one) => one.name.toLowerCase())).size > 1,
  )
</script>

{#each whole.identities.filter((one) => one.state === 'failed') as hospital (hospital)}
  {@render explain(hospital.trouble, hospital.name)}
{/each}
{#each hospitals.filter(({ duplicates }) => duplicates.some((one) => one.state === 'closed')) as { id, name } (id)}
  <p class="note warning" role="status">{said.closedDuplicate(name)}</p>
{/each}
{#if chart.unreached.length && chart.entries.length && !chart.failures.size}
  <p class="actions"><button onclick={chart.retry}>{words.errors.again}</button></p>
{/if}
{#each hospitals.filter((one) => one.state === 'awaited') as { id, name, link } (id)}
  <p class="note warning" role="status"><strong>{said.awaited(name)}</strong> {link?.problem}.</p>
{/each}
{#if doubtful.length}<p class="note warning" role="status">{said.doubtful(shown.list(doubtful))}</p>{/if}
{#if hasOtherNames}
  <p class="note warning">{said.names(named.map((one) => `${one.name} (${one.at})`).join('; '))}</p>
{/if}
