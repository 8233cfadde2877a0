<!-- Keeps the wallet's copies up to date while the portal is open, and says if a passkey would not get her back in. -->
<script lang="ts">
  import { onMount, untrack } from 'svelte'
  import { keep, kept } from '../../keep'
  import { hasBuiltInPasskey } from '../../passkey'
  import { consentWords } from '../consent-words'
  import { type Patient } from '../patient.svelte'
  import { type Person } from '../person.svelte'
  import { copiedContent, updateCopy } from './copying'

  const { person, isFirstScreen }: { person: Person; isFirstScreen: boolean } = $props()
  const told = consentWords.signin
  /** One action often writes several entries. */
  const SETTLE_MS = 300
  /** By the patient's id: what was last sent to her hospital, and whether its vault took that. */
  const sent: Record<string, string> = {}
  let isStored = $state<Record<string, boolean>>({})
  let isOffered = $state(false)
  let timer: ReturnType<typeof setTimeout>

  const hasNoCopy = $derived(person.patients.every((one) => isStored[one.id] === false))
  const hasVault = $derived(person.patients.some(({ ledger, persona }) => ledger.hasVault(persona.organisation)))

  async function send(patient: Patient, content: string) {
    if (sent[patient.id] === content) return
    sent[patient.id] = content
    isStored[patient.id] = await updateCopy(patient, person.patients).catch(() => false)
  }

  async function update() {
    const canSignIn = Boolean(await kept('copyKey'))
    const isDeclined = Boolean(await kept('passkeyDeclined'))
    isOffered = !canSignIn && !isDeclined && (Boolean(await kept('passkey')) || (await hasBuiltInPasskey()))
    if (!canSignIn) return
    const content = `${person.patients.length} ${await copiedContent()}`
    await Promise.all(person.patients.map((one) => send(one, content)))
  }

  function updateSoon() {
    clearTimeout(timer)
    timer = setTimeout(update, SETTLE_MS)
  }

  function tryAgain() {
    for (const { id } of person.patients) delete sent[id]
    isStored = {}
    void update()
  }

  $effect(() => {
    void person.patients
    void untrack(update)
  })

  onMount(() => {
    addEventListener('kept', updateSoon)
    return () => {
      removeEventListener('kept', updateSoon)
      clearTimeout(timer)
    }
  })
</script>

<svelte:window ononline={tryAgain} />

{#if isFirstScreen && hasVault}
  {#if hasNoCopy}
    <div class="note warning" role="status">
      <p>{told.outdated}</p>
      <p class="actions"><button onclick={tryAgain}>{told.store}</button></p>
    </div>
  {:else if isOffered}
    <div class="note info">
      <p>{told.offer}</p>
      <p class="actions">
        <a class="button solid" href="#back">{told.choose}</a>
        <button onclick={() => keep('passkeyDeclined', true)}>{told.decline}</button>
      </p>
    </div>
  {/if}
{/if}
