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
  import { told } from './words'

  interface Consent { pid: string; hospital: string; hospitalId: string; problem: string | null }

  const { me, ledger, persona }: { me: Me; ledger: Ledger; persona: Persona } = $props()
  /** How long after the first chart the consents of the patient's other hospitals are expected. Then the server is asked less often. */
  const OTHERS_MS = 60_000
  const LATER_MS = 20_000
  let visit = $state.raw<{ secret: string; code: string }>()
  let consents = $state.raw<Consent[]>([])
  let opened = $state<string>()
  let trouble = $state.raw<unknown>(null)
  let openedMs = Infinity
  let lookedMs = 0

  async function look() {
    const isSettled = Date.now() > openedMs + OTHERS_MS && !consents.some((one) => one.problem)
    if (!me.portal || (isSettled && Date.now() < lookedMs + LATER_MS)) return
    lookedMs = Date.now()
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
  <div class="row screen-only">
    <span class="badge success">{told.room.given}</span>
    <button class="quiet" onclick={nextPatient}>{told.room.next}</button>
  </div>
{/if}
{#each opened ? [] : consents as one (one.pid)}<p class="note warning" role="status">{one.hospital}: {one.problem}.</p>{/each}
{#if trouble instanceof Declined}<p class="note error" role="alert">{trouble.message}</p>{:else if trouble}<Trouble error={trouble} />{/if}

{#if opened}
  {#key opened}<Ask {me} {ledger} {persona} isEmergency={false} patient={opened} links={consents} onclose={nextPatient} />{/key}
{:else}
  <Title text={told.nav.room} lead={told.room.lead} />
  {#if !me.portal}
    <p class="note warning">{told.room.noQr}</p>
  {:else if visit && !consents.length}
    {@const url = new URL(`#visit=${encodeLink(unhex(visit.code))}`, me.portal).href}
    <Qr text={url} label={told.room.qr} />
    <p class="lead">{told.room.whose(me.name)}</p>
    <p class="limits">{told.room.video} <a href={url} target="_blank">{told.room.link}</a>.</p>
  {/if}
{/if}

<style>
  .note { margin-bottom: 1rem; }
</style>
