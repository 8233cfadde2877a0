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
  import { told } from '../words'

  const { account, deletion, decided }: { account: string; deletion: Deletion; decided: (height: number) => Promise<void> } = $props()
  const PAGE = 25
  const erasure = $derived(hex(deletion.id))
  const load = () => ask<DeletionCase>('deletion', { account, erasure })
  const kept = new SvelteSet<number>()
  let loading = $state.raw(load())
  let choice = $state<string>()
  let basis = $state('')
  let start = $state(0)

  const choicesFor = (records: string[] | null): Record<string, string> => ({
    ...(records && { all: told.deletions.all }),
    ...(records && records.length > 1 && { some: told.deletions.some }),
    refuse: told.deletions.refuse,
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
{:then { patient, patientName, birthDate, isOurs, records, remainingCopies, decidedBy, isInterrupted }}
  <p>{told.fields.patient}: <strong>{patientOf(patient, patientName, birthDate)}</strong></p>
  {#if deletion.status === 'requested'}
    <div class="grid">
      <div>
        {#if records}
          <ul class="small" aria-label={told.fields.records}>
            {#each records.slice(start, start + PAGE) as title, at (start + at)}
              {@const place = start + at}
              <li>
                {#if choice === 'some'}
                  <label><input type="checkbox" checked={kept.has(place)} onchange={() => kept.delete(place) || kept.add(place)} /> {told.deletions.keep(title)}</label>
                {:else}{title}{/if}
              </li>
            {/each}
          </ul>
          <Pager {start} size={PAGE} total={records.length} turn={(to) => (start = to)} />
          {#if remainingCopies}<p class="note warning">{told.deletions.copies(words.count(remainingCopies))}</p>{/if}
        {:else}
          <p class="note warning">{told.deletions.noList}</p>
          <Pick label={told.deletions.file} take={takeLetter} />
        {/if}
      </div>
      <div class="decision">
        <Job action={told.deletions.record} tone={choice && choice !== 'refuse' ? 'danger' : undefined} work={decide}>
          <Choice question={told.deletions.decision} answers={choicesFor(records)} bind:chosen={choice} />
          {#if choice && choice !== 'all'}
            <label class="field">
              {told.deletions.basis}
              <select required bind:value={basis}><option value="">{told.deletions.choose}</option>{#each Object.entries(told.deletions.bases) as [value, name] (value)}<option {value}>{name}</option>{/each}</select>
            </label>
          {/if}
          {#if choice && choice !== 'refuse'}
            <label><input type="checkbox" required /> {told.deletions.final(words.count(deletion.records - (choice === 'some' ? kept.size : 0)))}</label>
          {/if}
        </Job>
      </div>
    </div>
  {:else if isInterrupted}
    <p class="note warning">{told.deletions.interrupted}</p>
    <Job action={told.deletions.finish} work={() => post('deletion-resume', { account, erasure }).then(() => (loading = load()))} />
  {:else}
    {@const decision = deletion.isPartial ? told.deletions.partly : told.deletions.accepted}
    <p class="note success">{decidedBy ? told.deletions.by(decision, decidedBy) : decision}. {told.deletions.noKeys}</p>
    <p class="small soft next">
      {told.deletions.stays} <code>p2pledger erase {isOurs ? 'run' : 'replica'} {erasure}</code>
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
