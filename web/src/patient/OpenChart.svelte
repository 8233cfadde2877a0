<!-- The clinical summary for a patient or her carer. Hospitals that are found later join it by themselves. -->
<script lang="ts">
  import { onDestroy, untrack } from 'svelte'
  import { Chart } from '../clinical/chart.svelte'
  import { type Entry } from '../clinical/entries'
  import { noteTextOf, proxyIdOf } from '../clinical/patient-notes'
  import { type Section } from '../clinical/sections'
  import { type Source } from '../clinical/source'
  import Summary from '../clinical/Summary.svelte'
  import { equal } from '../core/bytes'
  import { ERASED_MAX } from '../core/records'
  import Form from '../parts/Form.svelte'
  import { shown, words } from '../words'
  import type { ChartAccess, Reading } from './chart-access'
  import CorrectionForm from './rights/CorrectionForm.svelte'
  import { askForDeletion } from './rights/deleting'
  import Rights from './rights/Rights.svelte'
  import { rightsWords } from './rights/words'
  import { carerName } from './sentences'

  const { access, only }: { access: ChartAccess; only?: Section } = $props()
  const told = words.records
  const chart = new Chart()
  const added: { source: Source; reading: Reading }[] = []
  /** The hospitals that have records which none of the wallet's keys opens. */
  let closed = $state.raw<string[]>([])
  let marked = $state.raw<Entry[]>([])
  let asked = $state.raw<Entry[]>([])

  const duplicateGaps = $derived([...new Set(access.duplicateGaps())])
  const otherGaps = () => [...new Set([...access.knownGaps(), ...closed.map(rightsWords.gaps.closed)])]
  const knownGaps = () => [...duplicateGaps, ...otherGaps()]
  /** A gateway can relay another hospital's record. */
  const readingOf = ({ source }: Entry) =>
    (added.find((one) => one.source === source) ?? added.find((one) => one.source.name === source.name))?.reading

  function add(reading: Reading) {
    if (added.some((one) => equal(one.reading.persona.did, reading.persona.did))) return
    for (const source of reading.sources(() => (closed = [...closed, reading.hospital.name]))) {
      added.push({ source, reading })
      void chart.add(source)
    }
  }

  $effect(() => access.readings().forEach((one) => untrack(() => add(one))))
  $effect(() => void (chart.lacksSources = access.lacksHospitals() || duplicateGaps.length > 0))
  onDestroy(() => chart.close())

  async function deleteMarked() {
    for (const [reading, entries] of Map.groupBy(marked, readingOf)) {
      await askForDeletion(reading!, entries)
      marked = marked.filter((one) => !entries.includes(one))
      asked = [...asked, ...entries]
    }
  }
</script>

{#if closed.length}<p class="note warning">{told.closed}</p>{/if}
{#if !only}<Rights {chart} access={{ ...access, knownGaps }} />{/if}
<Summary
  {chart}
  {only}
  absent={{ names: access.lacksHospitals() ? [rightsWords.otherHospitals] : [], reasons: otherGaps() }}
>
  {#snippet notes()}
    {#each duplicateGaps as gap (gap)}<p class="note warning">{gap}</p>{/each}
  {/snippet}
  {#snippet actions(entry)}
    {@const sender = readingOf(entry)}
    {@const author = proxyIdOf(entry.resource)}
    {#if sender && (sender.proxy || author || noteTextOf(entry.resource) === undefined)}
      <CorrectionForm {sender} {entry} actingFor={access.actingFor} />
    {/if}
    {#if sender && !sender.proxy}
      {@const others = marked.filter((one) => one.record !== entry.record)}
      {@const checked = others.length < marked.length}
      {#if author}<p>{rightsWords.proxy.author(carerName(sender.self.view, author))}</p>{/if}
      <label>
        <input
          type="checkbox"
          {checked}
          disabled={others.length === ERASED_MAX}
          onchange={() => (marked = checked ? others : [...others, entry])}
        />
        {told.mark}
      </label>
    {/if}
  {/snippet}
</Summary>
{#if !only && chart.entries.length && chart.entries.every((one) => one.record.stored)}<p class="limits">
    {told.checked}
  </p>{/if}
{#if marked.length}
  <div class="note alarm pinned">
    <Form action={told.erase} tone="danger" work={deleteMarked}>
      <p><strong>{told.final(words.count(marked.length))}</strong></p>
      <p class="small">{shown.list(marked.map((one) => one.title))}</p>
      {#snippet alternative()}<button type="button" onclick={() => (marked = [])}>
          {words.allow.decline}
        </button>{/snippet}
    </Form>
  </div>
{:else if asked.length}
  <p class="note success pinned" role="status">
    {[
      ...new Set(asked.map((one) => (one.record.stored ? words.hospitals.erasureAsked : rightsWords.correction.sent))),
    ].join(' ')}
    <button class="quiet" onclick={() => (asked = [])}>{words.lost.understood}</button>
  </p>
{/if}

<style>
  .pinned {
    position: sticky;
    z-index: 3;
    bottom: 0.5rem;
    max-height: 40vh;
    overflow-y: auto;
  }
</style>
