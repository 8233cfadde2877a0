<!-- Above a chart that a rule keeps partly closed: say why, and ask a colleague to confirm (p2pledger/portal/staff/confirmations.py). -->
<script lang="ts">
  import { onDestroy, onMount } from 'svelte'
  import { hex } from '../core/bytes'
  import { type Value } from '../core/codec'
  import { type Persona } from '../core/keyring'
  import { row, text } from '../core/rows'
  import { repeat } from '../parts/repeat'
  import Job from './Job.svelte'
  import { Declined, SIGNED_OUT, ask, post } from './server'
  import { roleName, told } from './words'

  type State = 'waiting' | 'confirmed' | 'declined' | 'ended'

  const { need, persona, pid, number, purpose, hospital, onconfirmed }: { need: Value; persona: Persona; pid: string; number: string | null; purpose: string; hospital: string; onconfirmed: (id: string) => unknown } = $props()
  const said = told.second
  const closed = $derived(text(row(need)[0]) as keyof typeof said.closed)
  const colleagues = $derived(row(row(need)[1]).map((one) => row(one).map(text) as [subject: string, name: string, role: string]))
  const account = $derived(hex(persona.account))

  let chosen = $state('')
  let asked = $state.raw<{ id: string; name: string; state: State }>()

  async function request() {
    const id = await ask<string>('confirmation/ask', { account, pid, purpose, colleague: chosen })
    asked = { id, name: colleagues.find(([subject]) => subject === chosen)![1], state: 'waiting' }
  }

  async function look() {
    const before = asked
    if (before?.state !== 'waiting' && before?.state !== 'confirmed') return
    // A restart of the server ends sessions and confirmations alike. After any other failure, the next look tries again.
    const state = await ask<State>('confirmation/state', { account, id: before.id }).catch((error) => (error instanceof Declined && error.status === SIGNED_OUT ? 'ended' : before.state))
    if (before !== asked || state === before.state) return
    asked = { ...before, state }
    if (state === 'confirmed') onconfirmed(before.id)
  }

  function withdraw() {
    if (asked) post('confirmation/withdraw', { account, id: asked.id }).catch(() => undefined) // It also ends by itself.
    asked = undefined
  }

  onMount(() => repeat(1000, look))
  onDestroy(withdraw)
</script>

<section class="note {asked?.state === 'confirmed' ? 'success' : 'warning'}" aria-label="{told.nav.confirm}, {hospital}">
  <p class="small">{hospital}</p>
  {#if asked?.state === 'confirmed'}
    <p role="status">{said.confirmed(asked.name)}</p>
  {:else if !colleagues.length}
    <p><strong>{said.closed[closed]}</strong></p>
    <p>{closed === 'unknown' ? said.tooOld : said.nobody}</p>
  {:else}
    <p><strong>{said.needed[closed as keyof typeof said.needed]}</strong></p>
    <p>{said.why}</p>
    {#if asked}<p role="status"><strong>{said[asked.state](asked.name)}</strong></p>{/if}
    {#if asked?.state === 'waiting'}
      <p>{told.fields.patientId}: {number ?? pid.match(/..../g)!.join(' ')}</p>
      <p class="actions"><button onclick={withdraw}>{said.withdraw}</button></p>
    {:else}
      <Job action={said.ask} work={request}>
        <label class="field">{said.colleague}
          <select required bind:value={chosen}>{#each colleagues as [subject, name, role] (subject)}<option value={subject}>{name} ({roleName(role)})</option>{/each}</select>
        </label>
      </Job>
    {/if}
  {/if}
</section>

<style>
  section { margin-bottom: 1rem; }
  p + p { margin-top: 0.4rem; }
  select { max-width: min(100%, 28rem); }
</style>
