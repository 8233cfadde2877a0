<!-- At the top of a chart: every hospital whose records are not in it, and why. -->
<script lang="ts">
  import { type Snippet } from 'svelte'
  import { identityOf } from '../clinical/fhir'
  import { shown, words } from '../words'
  import { type HospitalState, type WholeChart } from './whole-chart.svelte'
  import { told } from './words'

  const { whole, explain }: { whole: WholeChart; explain: Snippet<[unknown, string]> } = $props()
  const said = told.hospitals
  const { chart, hospitals } = $derived(whole)

  /** Our gateway may have brought the records of a hospital that was not asked directly. */
  const isRelayed = (id: string) => hospitals.some((one) => one.place?.merged.includes(id))
  const absent = $derived(hospitals.filter((one) => !chart.hospitals.includes(one.name)))
  const namesIn = (...states: HospitalState[]) =>
    absent.filter((one) => states.includes(one.state)).map((one) => one.name)
  const isEmpty = (name: string) => !chart.isLoading && !chart.incomplete.includes(name)
  const serverOnly = $derived(hospitals.filter((one) => one.place?.gateway === 'unconnected' && !isRelayed(one.id)))
  const warnings = $derived([
    { sentence: said.doubtful, names: namesIn('doubtful') },
    { sentence: said.unconnected, names: namesIn('unconnected') },
    { sentence: said.unlinked, names: namesIn('unlinked') },
    { sentence: said.serverUnasked, names: serverOnly.map((one) => one.name) },
  ])
  const none = $derived([...namesIn('none'), ...namesIn('relayed').filter(isEmpty)])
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

{#each hospitals.filter((one) => one.state === 'failed') as { id, name, trouble } (id)}
  {@render explain(trouble, name)}
{/each}
{#if chart.unreached.length && chart.entries.length && !chart.failures.size}
  <p class="actions"><button onclick={chart.retry}>{words.errors.again}</button></p>
{/if}
{#each hospitals.filter((one) => one.state === 'awaited') as { id, name, link } (id)}
  <p class="note warning" role="status"><strong>{said.awaited(name)}</strong> {link?.problem}.</p>
{/each}
{#each warnings.filter((one) => one.names.length) as { sentence, names } (sentence)}
  <p class="note warning" role="status">{sentence(shown.list(names))}</p>
{/each}
{#if hasOtherNames}
  <p class="note warning">{said.names(named.map((one) => `${one.name} (${one.at})`).join('; '))}</p>
{/if}
{#if none.length}<p class="note info small">{said.none(shown.list(none))}</p>{/if}
