<!-- The patient or her carer saves the whole record as FHIR, or a summary as PDF. What a file lacks is said here and in the file. -->
<script lang="ts">
  import { onDestroy } from 'svelte'
  import { type Chart } from '../../clinical/chart.svelte'
  import { Unavailable } from '../../core/errors'
  import { saveAs } from '../../files'
  import Form from '../../parts/Form.svelte'
  import { language, words } from '../../words'
  import type { ChartAccess } from '../chart-access'
  import { bundleOf } from './fhir-bundle'
  import { completeSummary, summaryOf } from './summary-document'
  import { fetchWholeRecord } from './whole-record'
  import { rightsWords } from './words'

  const { access, chart, isCarer }: { access: ChartAccess; chart: Chart; isCarer: boolean } = $props()
  const sentences = rightsWords.download
  let fetched = $state<number>()
  let saved = $state.raw<{ gaps: string[]; message: string }>()

  let isOpen = true
  onDestroy(() => (isOpen = false))

  const fileName = (stem: string, gaps: string[], ending: string) =>
    `${stem}-${new Date().toISOString().slice(0, 10)}${gaps.length ? `-${sentences.files.incomplete}` : ''}.${ending}`

  async function saveFhir() {
    saved = undefined
    fetched = 0
    try {
      const { holdings, gaps } = await fetchWholeRecord(access, (count) => (fetched = (fetched ?? 0) + count))
      saveAs(fileName(sentences.files.records, gaps, 'json'), bundleOf(holdings, gaps, new Date()))
      const count = holdings.reduce((sum, one) => sum + one.records.length, 0)
      saved = { gaps, message: sentences.savedRecords(words.count(count)) }
    } finally {
      fetched = undefined
    }
  }

  async function savePdf() {
    saved = undefined
    const loading = import('./pdf-writer').catch(() => Promise.reject(new Unavailable('the PDF writer did not load')))
    const [{ writePdf }] = await Promise.all([loading, access.findHospitals?.()])
    await completeSummary(chart, () => isOpen)
    if (!isOpen) return
    const { gaps, ...summary } = summaryOf(chart, access.knownGaps())
    saveAs(fileName(sentences.files.summary, gaps, 'pdf'), await writePdf(summary, language, rightsWords.pdf))
    saved = { gaps, message: sentences.savedSummary }
  }
</script>

<h2>{rightsWords.panels.download}</h2>
<Form action={sentences.pdf} work={savePdf}><p>{sentences.pdfWhat}</p></Form>
<Form action={sentences.fhir} work={saveFhir}>
  <p class="second">{isCarer ? rightsWords.proxy.download : sentences.fhirWhat}</p>
</Form>
{#if fetched}<p class="soft small">{sentences.progress(words.count(fetched))}</p>{/if}
<div role="status">
  {#if saved}
    <div class="note {saved.gaps.length ? 'warning' : 'success'}">
      <p><strong>{saved.message} {saved.gaps.length ? sentences.incomplete : ''}</strong></p>
      {#each saved.gaps as gap (gap)}<p>{gap}</p>{/each}
    </div>
  {/if}
</div>
<p class="soft small">{isCarer ? rightsWords.proxy.unprotected : sentences.unprotected}</p>

<style>
  .small {
    margin-top: 0.6rem;
  }
  .second {
    margin-top: 1.5rem;
  }
</style>
