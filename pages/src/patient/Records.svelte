<!-- Records are open only while this screen is: the browser keeps none of them. -->
<script lang="ts">
  import { equal, hex } from '../core/bytes'
  import { type Wallet, boxSecrets } from '../core/keyring'
  import { type CopiedBatch, ENDINGS, ERASED_MAX, askErasure, openBatch, readCopy } from '../core/records'
  import { bytes, row } from '../core/rows'
  import { saveAs } from '../files'
  import { keep, kept } from '../keep'
  import Form from '../parts/Form.svelte'
  import Pick from '../parts/Pick.svelte'
  import Title from '../parts/Title.svelte'
  import { shown, words } from '../words'
  import { type Patient } from './patient.svelte'
  import { type Titled, titled } from './titles'
  import Unlock from './Unlock.svelte'

  const { patient }: { patient: Patient } = $props()
  const told = words.records
  const { view, ledger, persona } = $derived(patient)

  let copy = $state.raw<CopiedBatch[]>()
  let records = $state.raw<Titled[]>()
  let marked = $state.raw<Titled[]>([])
  let hasClosed = $state(false)

  async function open(wallet: Wallet) {
    const proven = (await ledger.ask(persona, (session) => ledger.rows(session, 'batch', copy!.map((one) => one.id)))).map(([terms]) => row(terms))
    const opened = []
    for (const batch of copy!)
      opened.push(await openBatch(batch, row(proven.find(([, id]) => equal(bytes(id), batch.id))), view.pid, boxSecrets(wallet, persona.organisation)))
    hasClosed = opened.includes(null)
    records = opened.flatMap((some) => some ?? []).map(titled).sort((a, b) => b.month - a.month)
  }

  async function erase() {
    const { id, operation, letter } = askErasure(view.pid, patient.house.box, marked)
    await keep(`letter/${hex(id)}`, letter)
    await patient.sign(operation)
    marked = []
  }
</script>

<Title text={words.nav.records} lead={records ? told.checked : told.lead} />
{#if records}
  {#if hasClosed}<p class="note">{told.closed}</p>{/if}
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
{:else if copy}
  <Unlock action={words.start.go} use={open} />
{:else}
  <Pick label={words.pick} bytesMax={2 ** 28} take={async (file) => (copy = readCopy(new Uint8Array(await file.arrayBuffer()), view.pid))} />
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
