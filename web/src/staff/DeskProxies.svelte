<!-- The desk asks a second organisation to witness a patient's parent or legal guardian. -->
<script lang="ts">
  import { hex, unhex } from '../core/bytes'
  import { writeCareLink } from '../core/care-links'
  import { type Persona } from '../core/keyring'
  import { NAME_LENGTH_MAX } from '../core/links'
  import { type Ledger } from '../ledger'
  import Choice from '../parts/Choice.svelte'
  import Qr from '../parts/Qr.svelte'
  import { words as patientWords } from '../words'
  import Job from './Job.svelte'
  import { type ProxyChange, hashOf, sentenceOf } from './proxy-changes'
  import { type Me, ask } from './server'
  import { told } from './words'

  interface Overview {
    changes: ProxyChange[]
    witnesses: Record<string, string>
    comesOfAge: string | null
  }

  const { me, ledger, persona, number }: { me: Me; ledger: Ledger; persona: Persona; number: string } = $props()
  const words = told.desk.proxies
  const call = <T,>(name: string, body: object) => ask<T>(`desk/${name}`, { account: hex(persona.account), ...body })

  let overview = $state.raw<Overview>()
  let isAsking = $state(false)
  let kind = $state<keyof typeof words.kinds>('parent')
  let proxy = $state('')
  let witness = $state<string>()
  let scans = $state<FileList>()
  let until = $derived(kind === 'parent' ? (overview?.comesOfAge ?? '') : '')

  async function load() {
    overview = await call<Overview>('proxies', { patient: number })
    isAsking = !overview.changes.length
  }

  async function send() {
    const document = await hashOf(scans)
    await call('ask-witness', {
      form: { patient: number, proxy: proxy.trim(), kind, until: until || null, witness, document },
    })
    proxy = ''
    scans = undefined
    await load()
  }

  function linkOf({ patient, pid }: ProxyChange, portal: string): string {
    const places = [{ organisation: unhex(me.organisation), pid: unhex(pid) }]
    const name = patient.slice(0, NAME_LENGTH_MAX)
    return new URL(writeCareLink(ledger.chain, { kind: 'registered', name, places }), portal).href
  }
</script>

<h2>{words.title}</h2>
{#if !overview}
  <Job action={words.show} tone="plain" work={load} />
{:else}
  {#each overview.changes as change (change.id)}
    <section class="card">
      <p>{sentenceOf(change)}</p>
      <p
        class="note {change.state === 'done' ? 'success' : change.state === 'waiting' ? 'info' : 'warning'}"
        role="status"
      >
        {words.states[change.state](change.hospital)}
      </p>
      {#if change.kind !== 'end' && ['waiting', 'done'].includes(change.state) && me.portal}
        <details>
          <summary>{words.qr}</summary>
          <Qr text={linkOf(change, me.portal)} label={patientWords.start.code} />
        </details>
      {/if}
      {#if change.state === 'waiting'}
        <Job action={words.withdraw} tone="plain" work={() => call('withdraw-proxy', { id: change.id }).then(load)} />
      {/if}
    </section>
  {/each}
  {#if isAsking}
    <Job action={words.send} work={send}>
      <Choice question={words.what} answers={words.kinds} bind:chosen={kind} />
      <label class="field">
        {words.number} <input required autocomplete="off" maxlength="512" bind:value={proxy} />
      </label>
      {#if kind !== 'end'}<label class="field">
          {words.until} <input type="date" required bind:value={until} />
        </label>{/if}
      <label class="field">{words.scan} <input type="file" required bind:files={scans} /></label>
      <Choice question={words.witness} answers={overview.witnesses} bind:chosen={witness} />
      <label><input type="checkbox" required /> {words.checked}</label>
    </Job>
  {:else}
    <Job action={patientWords.looked.renew} tone="plain" work={load} />
    <p class="actions"><button onclick={() => (isAsking = true)}>{words.another}</button></p>
  {/if}
{/if}
