<!-- Other hospitals' requests to register a parent or legal guardian, which this organisation is asked to witness. -->
<script lang="ts">
  import { hex } from '../core/bytes'
  import { type Persona } from '../core/keyring'
  import { shown } from '../words'
  import Job from './Job.svelte'
  import { type ProxyChange, hashOf, sentenceOf } from './proxy-changes'
  import { ask } from './server'
  import { told } from './words'

  const { persona }: { persona: Persona } = $props()
  const words = told.desk.proxies
  const call = <T,>(name: string, body = {}) => ask<T>(`desk/${name}`, { account: hex(persona.account), ...body })

  let list = $state.raw<{ changes: ProxyChange[]; silent: string[] }>()
  let outcome = $state('')
  const scans = $state<Record<string, FileList | undefined>>({})

  async function load() {
    list = await call('to-witness')
  }

  /** Without a document, the request is declined. */
  async function answer({ organisation, digest }: ProxyChange, document: string | null) {
    outcome = ''
    await call('witness', { answer: { custodian: organisation, digest, document } })
    outcome = document ? words.signed : words.declined
    await load()
  }
</script>

<h2>{words.witnessTitle}</h2>
<Job action={words.showRequests} tone="plain" work={load} />
{#if outcome}<p class="note success" role="status">{outcome}</p>{/if}
{#if list}
  {#if list.silent.length}<p class="note warning">{words.silent(shown.list(list.silent))}</p>{/if}
  {#each list.changes as change (change.digest)}
    <section class="card">
      <p><strong>{sentenceOf(change)}</strong></p>
      {#if change.birthDate}<p>{told.fields.birthDate}: {change.birthDate}</p>{/if}
      <p>{words.askedBy(change.clerk, change.hospital)}</p>
      <Job action={words.sign} work={async () => answer(change, await hashOf(scans[change.digest]))}>
        <label class="field">
          {words.theirScan} <input type="file" required bind:files={scans[change.digest]} />
        </label>
        <label><input type="checkbox" required /> {words.witnessed}</label>
      </Job>
      <Job action={words.decline} tone="plain" work={() => answer(change, null)} />
    </section>
  {:else}
    <p role="status">{words.none}</p>
  {/each}
{/if}
