<!-- The consulting room: show a QR code, and open the chart as soon as the patient has agreed on her phone. -->
<script lang="ts">
  import { onMount } from 'svelte'
  import { hex, unhex } from '../core/bytes'
  import { type Persona } from '../core/keyring'
  import { encodeLink } from '../core/links'
  import { type Ledger } from '../ledger'
  import Qr from '../parts/Qr.svelte'
  import { repeat } from '../parts/repeat'
  import Title from '../parts/Title.svelte'
  import Trouble from '../parts/Trouble.svelte'
  import Ask from './Ask.svelte'
  import { Declined, type Me, ask } from './server'

  interface Consent { pid: string; hospital: string; problem: string | null }

  const { me, ledger, persona }: { me: Me; ledger: Ledger; persona: Persona } = $props()
  /** How long after the first chart the consents of the patient's other hospitals are awaited. */
  const OTHERS_MS = 60_000
  let visit = $state.raw<{ secret: string; code: string }>()
  let consents = $state.raw<Consent[]>([])
  let opened = $state<string>()
  let trouble = $state.raw<unknown>(null)
  let openedMs = Infinity

  async function look() {
    if (!me.portal || (Date.now() > openedMs + OTHERS_MS && !consents.some((one) => one.problem))) return
    const account = hex(persona.account)
    const current = (visit ??= await ask<{ secret: string; code: string }>('visit/begin', { account }))
    const found = await ask<Consent[]>('visit/consents', { account, secret: current.secret })
    if (current !== visit) return
    consents = found
    trouble = null
    opened ??= found.find((one) => !one.problem)?.pid
    if (opened) openedMs = Math.min(openedMs, Date.now())
  }
  onMount(() => repeat(1500, () => look().catch((error) => (trouble = error))))

  function nextPatient() {
    visit = opened = undefined
    consents = []
    openedMs = Infinity
  }
</script>

{#if consents.length}
  <div class="row">
    <span class="badge success">Permission given</span>
    {#each consents.filter((one) => !one.problem) as one (one.pid)}
      <button class="quiet" aria-pressed={one.pid === opened} onclick={() => (opened = one.pid)}>Records at {one.hospital}</button>
    {/each}
    <button class="quiet" onclick={nextPatient}>New code for the next patient</button>
  </div>
  {#if consents.length > 1}<p class="note warning">This patient has records at {consents.length} hospitals. Each has its own summary: check the allergies and medicines in all of them.</p>{/if}
{/if}
{#each consents.filter((one) => one.problem) as one (one.pid)}<p class="note warning" role="status">{one.hospital}: {one.problem}.</p>{/each}
{#if trouble instanceof Declined}<p class="note error" role="alert">{trouble.message}</p>{:else if trouble}<Trouble error={trouble} />{/if}

{#if opened}
  {#key opened}<Ask {me} {ledger} {persona} isEmergency={false} patient={opened} onclose={nextPatient} />{/key}
{:else}
  <Title text="With the patient" lead="Ask the patient to scan this with the phone's camera. The chart opens here as soon as they agree." />
  {#if !me.portal}
    <p class="note warning">There is no QR code, because this server was started without --portal. Tell your operator.</p>
  {:else if visit && !consents.length}
    {@const url = new URL(`#visit=${encodeLink(unhex(visit.code))}`, me.portal).href}
    <Qr text={url} label="QR code for the patient" />
    <p class="lead">The permission is for {me.name}, in any browser.</p>
    <p class="limits">In a video consultation, send <a href={url} target="_blank">the same code as a link</a>.</p>
  {/if}
{/if}

<style>
  .row, .note { margin-bottom: 1rem; }
</style>
