<!-- Records are open only while this screen is: the browser keeps none of them. -->
<script lang="ts">
  import { hex } from '../core/bytes'
  import { ENDINGS, ERASED_MAX, askErasure } from '../core/records'
  import { saveAs } from '../files'
  import { keep, kept } from '../keep'
  import Form from '../parts/Form.svelte'
  import Title from '../parts/Title.svelte'
  import { shown, words } from '../words'
  import { type Chart } from './chart'
  import Fetch from './Fetch.svelte'
  import { type Patient } from './patient.svelte'
  import { type Titled } from './titles'

  const { patient }: { patient: Patient } = $props()
  const told = words.records
  const { view } = $derived(patient)

  let chart = $state.raw<Chart>()
  let marked = $state.raw<Titled[]>([])
  const records = $derived(chart?.records)

  async function erase() {
    const { id, operation, letter } = askErasure(view.pid, patient.house.box, marked)
    await keep(`letter/${hex(id)}`, letter)
    await patient.sign(operation)
    marked = []
  }
</script>

<Title text={words.nav.records} lead={records?.length ? told.checked : ''} />
{#if records}
  {#if chart?.hasClosed}<p class="note">{told.closed}</p>{:else if !records.length}<p class="note">{told.empty}</p>{/if}
  {#each Object.values(told.groups) as group (group)}
    {@const some = records.filter((one) => one.group === group)}
    {#if some.length}
      <details>
        <summary><strong>{group}</strong> ({some.length})</summary>
        {#each some as one (one)}
          {@const checked = marked.includes(one)}
          <details class="record">
            <summary>{one.title} · {shown.month(+new Date(one.month / 100, (one.month % 100) - 1))}</summary>
            <pre>{one.text}</pre>
            <button onclick={() => saveAs(`record-${one.index}.${ENDINGS[one.mediaType]}`, one.data)}>{words.start.save}</button>
            <label>
              <input type="checkbox" {checked} disabled={!checked && marked.length === ERASED_MAX} onchange={() => (marked = checked ? marked.filter((other) => other !== one) : [...marked, one])} />
              {told.mark}
            </label>
          </details>
        {/each}
      </details>
    {/if}
  {/each}
  {#if marked.length}<Form action={told.erase} work={erase}><p class="sentence">{told.final(words.count(marked.length))}</p></Form>{/if}
{:else}
  <Fetch {patient} use={(opened) => (chart = opened)} />
{/if}

{#if view.deletions.length}<h2>{told.deletions}</h2>{/if}
<ul class="cards">
  {#each view.deletions as one (hex(one.id))}
    <li>
      <h3>{words.count(one.records)} · {shown.day(one.askedMs)}</h3>
      <p>{one.status === 'requested' ? told.due(shown.day(one.dueMs)) : told.statuses[one.status]} {one.isPartial ? told.partial : ''}</p>
      {#await kept(`letter/${hex(one.id)}`) then letter}
        {#if letter && one.status === 'requested'}
          <p>{told.letter}</p>
          <p class="actions"><button onclick={() => saveAs(`${hex(one.id)}.letter`, letter)}>{words.start.save}</button></p>
        {/if}
      {/await}
    </li>
  {/each}
</ul>
