<!-- The decision on one erasure request. `decided` gets the height from which the chain shows it. -->
<script lang="ts">
  import { SvelteSet } from 'svelte/reactivity'
  import { type Deletion } from '../../core/affairs'
  import { hex } from '../../core/bytes'
  import { WrongFile } from '../../core/errors'
  import Choice from '../../parts/Choice.svelte'
  import Pick from '../../parts/Pick.svelte'
  import { words } from '../../words'
  import Job from '../Job.svelte'
  import { Declined, ask, post } from '../server'
  import { type DeletionCase, patientOf } from './calls'
  import Failure from './Failure.svelte'
  import Pager from './Pager.svelte'

  const { account, deletion, decided }: { account: string; deletion: Deletion; decided: (height: number) => Promise<void> } = $props()
  const PAGE = 25
  const BASES = {
    'retention-law': 'The law on keeping medical records',
    'legal-hold': 'An order by a court or an authority',
    'art17-3-b': 'A legal duty or public task, GDPR Art. 17(3)(b)',
    'art17-3-c': 'Public health, GDPR Art. 17(3)(c)',
    'art17-3-d': 'Archives or research, GDPR Art. 17(3)(d)',
    'art17-3-e': 'Legal claims, GDPR Art. 17(3)(e)',
  }
  const erasure = $derived(hex(deletion.id))
  const load = () => ask<DeletionCase>('deletion', { account, erasure })
  const kept = new SvelteSet<number>()
  let loading = $state.raw(load())
  let choice = $state<string>()
  let basis = $state('')
  let start = $state(0)

  const choicesFor = (records: string[] | null): Record<string, string> => ({
    ...(records && { all: 'Delete all' }),
    ...(records && records.length > 1 && { some: 'Delete, but keep some' }),
    refuse: 'Refuse',
  })

  async function decide() {
    const terms = choice === 'all' ? {} : choice === 'some' ? { basis, kept: [...kept] } : { basis }
    await decided(await ask<number>(choice === 'refuse' ? 'deletion-refuse' : 'deletion-accept', { account, erasure, ...terms }))
  }

  async function takeLetter(file: File) {
    const letter = btoa(Array.from(new Uint8Array(await file.arrayBuffer()), (byte) => String.fromCharCode(byte)).join(''))
    await post('deletion-letter', { account, erasure, letter }).catch((error) => {
      throw error instanceof Declined && error.status === 400 ? new WrongFile(error.message) : error
    })
    loading = load()
  }
</script>

{#await loading}
  <p role="status">{words.working}</p>
{:then { patient, patientName, isOurs, records, remainingCopies, decidedBy, isInterrupted }}
  <p>Patient: <strong>{patientOf(patient, patientName)}</strong></p>
  {#if deletion.status === 'requested'}
    <div class="grid">
      <div>
        {#if records}
          <ul class="small" aria-label="Records">
            {#each records.slice(start, start + PAGE) as title, at (start + at)}
              {@const place = start + at}
              <li>
                {#if choice === 'some'}
                  <label><input type="checkbox" checked={kept.has(place)} onchange={() => kept.delete(place) || kept.add(place)} /> Keep {title}</label>
                {:else}{title}{/if}
              </li>
            {/each}
          </ul>
          <Pager {start} size={PAGE} total={records.length} turn={(to) => (start = to)} />
          {#if remainingCopies}<p class="note warning">The request leaves out copies of these records, which will remain: {words.count(remainingCopies)}.</p>{/if}
        {:else}
          <p class="note warning">The list of records has not arrived. The patient's portal sends it from "My records", or saves it as a file.</p>
          <Pick label="The patient's file" take={takeLetter} />
        {/if}
      </div>
      <div class="decision">
        <Job action="Record the decision" tone={choice && choice !== 'refuse' ? 'danger' : undefined} work={decide}>
          <Choice question="Decision" answers={choicesFor(records)} bind:chosen={choice} />
          {#if choice && choice !== 'all'}
            <label class="field">
              Legal basis for keeping records
              <select required bind:value={basis}><option value="">Choose…</option>{#each Object.entries(BASES) as [value, name] (value)}<option {value}>{name}</option>{/each}</select>
            </label>
          {/if}
          {#if choice && choice !== 'refuse'}
            <label><input type="checkbox" required /> Deleting {words.count(deletion.records - (choice === 'some' ? kept.size : 0))}, in all versions, cannot be undone.</label>
          {/if}
        </Job>
      </div>
    </div>
  {:else if isInterrupted}
    <p class="note warning">This decision was interrupted before it covered all versions of the records.</p>
    <Job action="Finish the decision" work={() => post('deletion-resume', { account, erasure }).then(() => (loading = load()))} />
  {:else}
    <p class="note success">Accepted{deletion.isPartial ? ' in part' : ''}{decidedBy ? ` by ${decidedBy}` : ''}. The validators release no more keys for the deleted records.</p>
    <p class="small soft next">
      It stays here until every holder of copies has destroyed them. Your operator does that with <code>p2pledger erase {isOurs ? 'run' : 'replica'} {erasure}</code>
    </p>
  {/if}
{:catch error}
  <Failure {error} />
{/await}

<style>
  ul { list-style: none; overflow-wrap: anywhere; }
  .decision :global(fieldset) { margin-top: 0; }
  .next { margin-top: 0.5rem; }
</style>
