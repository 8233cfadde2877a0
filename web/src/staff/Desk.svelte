<!-- The registration desk: find the patient, check who she is, and give her a code (p2pledger/portal/staff/desk.py). -->
<script lang="ts">
  import { onMount } from 'svelte'
  import { dateText } from '../clinical/fhir'
  import { hex, unhex } from '../core/bytes'
  import { type Persona } from '../core/keyring'
  import { type Ledger } from '../ledger'
  import { repeat } from '../parts/repeat'
  import Title from '../parts/Title.svelte'
  import DeskCodes from './DeskCodes.svelte'
  import DeskProxies from './DeskProxies.svelte'
  import DeskWitness from './DeskWitness.svelte'
  import Duplicates from './Duplicates.svelte'
  import Job from './Job.svelte'
  import { Declined, type Me, ask } from './server'
  import { told } from './words'

  interface Candidate { pid: string; system: string; number: string; name: string | null; birthDate: string | null }
  /** `key` names exactly this patient in further calls. */
  interface Found { key: string; pid: string | null; number: string; state: 'unknown' | 'several' | 'unclaimed' | 'claimed'; hasCodes: boolean; mayRecover: boolean; addressee: string[]; birthDate: string | null; candidates: Candidate[]; systems: string[] }
  interface Drafted { codes: string[]; expiresMs: number | null; draft: string }

  const { me, ledger, persona }: { me: Me; ledger: Ledger; persona: Persona } = $props()
  const call = <T,>(name: string, body: object) => ask<T>(`desk/${name}`, { account: hex(persona.account), ...body })

  async function describe(text: string): Promise<Found> {
    const patient = await call<Found>('find', { patient: text })
    return { ...patient, key: patient.pid ?? text, number: patient.number ?? text.split('|').at(-1)! }
  }
  const show = async (text: string) => (found = await describe(text))

  let typed = $state('')
  let repeated = $state('')
  let slip = $state('')
  let found = $state.raw<Found>()
  let issued = $state.raw<Drafted>()
  let hasJoined = $state(false)

  function clear() {
    found = issued = undefined
    typed = repeated = slip = ''
    hasJoined = false
  }

  /** Without a name to compare, a typing mistake would hand over somebody else's record. */
  function requireChecked({ addressee, number }: Found) {
    if (!addressee.length && ![number, typed.trim()].includes(repeated.trim())) throw new Declined(400, told.desk.differ)
  }

  async function issue(patient: Found, kind: 'claim' | 'recovery') {
    requireChecked(patient)
    if (patient.state === 'unknown') await call('enrol', { patient: patient.key })
    const drafted = await call<Drafted>('draft', { patient: patient.key, kind })
    await call('issue', { draft: drafted.draft, signature: hex(await persona.sign(unhex(JSON.parse(drafted.draft).body))) })
    if (found === patient) issued = drafted // Never show a code under the next patient's name.
  }

  async function admit(patient: Found) {
    await call('admit', { patient: patient.key, slip })
    if (found === patient) hasJoined = true
  }

  /** The code stays usable if this fails, and the next look follows shortly. */
  async function watch() {
    const patient = found
    if (!patient || !issued?.expiresMs || hasJoined) return
    const now = await describe(patient.key).catch(() => null)
    if (found === patient && now?.state === 'claimed') hasJoined = true
  }
  onMount(() => repeat(2000, watch))
</script>

{#snippet identityCheck(patient: Found, mayPost = true)}
  {#if !patient.addressee.length}<label class="field">{told.desk.repeat} <input required autocomplete="off" bind:value={repeated} /></label>{/if}
  <label><input type="checkbox" required /> {mayPost ? told.desk.checkedOrPosted : told.desk.checked}</label>
{/snippet}

{#snippet lostPhone(patient: Found)}
  <h2>{told.desk.lost}</h2>
  <p>{told.desk.needsNoCode}</p>
  {#if patient.mayRecover}
    <Job action={told.desk.recover} tone="danger" work={() => issue(patient, 'recovery')}>
      <p class="note warning">{told.desk.recoverRisk}</p>
      {@render identityCheck(patient, false)}
    </Job>
  {:else}
    <p class="note warning">{told.desk.forbidden}</p>
  {/if}
{/snippet}

{#snippet newPatient(systems: string[])}
  {#each systems as system (system)}
    <Job action={systems.length > 1 ? told.desk.newIn(system) : told.desk.newPatient(typed.trim())} tone="plain" work={() => show(`${system}|${typed.trim()}`)} />
  {/each}
{/snippet}

{#if !found}
  <Title text={told.nav.desk} lead={told.desk.lead} />
  <Job action={told.desk.find} work={() => show(typed.trim())}>
    <label class="field">{told.fields.patientId} <input required autocomplete="off" maxlength="512" bind:value={typed} /></label>
  </Job>
  <Duplicates {persona} />
  <DeskWitness {persona} />
{:else if found.state === 'several' || (found.state === 'unknown' && found.systems.length > 1)}
  <Title text={told.desk.patient(found.number)} lead={found.candidates.length ? told.desk.several : told.desk.unknown} />
  {#each found.candidates as one (one.pid)}
    <section class="card" aria-label={one.name ?? one.number}>
      <dl class="facts">
        <dt>{told.fields.name}</dt><dd><strong>{one.name ?? told.desk.duplicates.unknown}</strong></dd>
        <dt>{told.fields.birthDate}</dt><dd>{one.birthDate ? dateText(one.birthDate) : told.desk.duplicates.unknown}</dd>
        <dt>{told.fields.number}</dt><dd>{one.number}</dd>
        {#if one.system}<dt>{told.desk.foundIn}</dt><dd>{one.system}</dd>{/if}
      </dl>
      <Job action={told.desk.choose} work={() => show(one.pid)} />
    </section>
  {/each}
  {@render newPatient(found.systems)}
  <p class="actions"><button onclick={clear}>{told.desk.next}</button></p>
{:else}
  {@const patient = found}
  {@const isOtherNumber = patient.pid && patient.systems.length && patient.number !== typed.trim() && !issued}
  <Title text={patient.addressee[0] ?? told.desk.patient(patient.number)} />
  <dl class="facts card">
    <dt>{told.fields.number}</dt><dd>{patient.number}</dd>
    {#if patient.birthDate}<dt>{told.fields.birthDate}</dt><dd>{dateText(patient.birthDate)}</dd>{/if}
    {#if patient.addressee.length > 1}<dt>{told.desk.address}</dt><dd>{patient.addressee.slice(1).join(', ')}</dd>{/if}
    <dt>{told.desk.portal}</dt><dd>{told.desk.states[hasJoined ? 'claimed' : issued?.expiresMs ? 'unclaimed' : found.state]}</dd>
  </dl>
  {#if isOtherNumber}<p class="note info">{told.desk.otherNumber(typed.trim())}</p>{/if}
  {#if hasJoined}
    <p class="note success" role="status">{told.desk.joined}</p>
  {:else if issued}
    <DeskCodes {me} {ledger} codes={issued.codes} expiresMs={issued.expiresMs} addressee={patient.addressee} />
  {:else if patient.state === 'claimed'}
    {@render lostPhone(patient)}
  {:else}
    {#if patient.state === 'unknown'}<p class="note warning">{told.desk.unknown}</p>{/if}
    {#if patient.hasCodes}
      <Job action={patient.state === 'unknown' ? told.desk.enrol : told.desk.show} work={() => issue(patient, 'claim')}>{@render identityCheck(patient)}</Job>
    {:else}
      <p class="note info">{told.desk.noCodes}</p>
    {/if}
    {#if patient.state === 'unknown'}
      <details class="limits" open={!patient.hasCodes}>
        <summary>{told.desk.hasQr}</summary>
        <Job action={told.desk.register} tone="plain" work={() => admit(patient)}>
          <label class="field">{told.desk.scan} <input required autocomplete="off" bind:value={slip} /></label>
        </Job>
      </details>
    {:else if patient.mayRecover}
      <!-- She has joined, and only a merged duplicate is unclaimed. -->
      {@render lostPhone(patient)}
    {/if}
  {/if}
  {#if patient.state !== 'unknown' && !issued && !hasJoined}<DeskProxies {me} {ledger} {persona} number={patient.key} />{/if}
  {#if isOtherNumber}{@render newPatient(patient.systems)}{/if}
  <p class="actions"><button class:solid={hasJoined} onclick={clear}>{told.desk.next}</button></p>
{/if}
