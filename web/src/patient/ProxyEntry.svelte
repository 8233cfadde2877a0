<!-- One proxy in the list of permissions: what they can do now, and whether that includes sensitive records. -->
<script lang="ts">
  import { type Proxy } from '../core/affairs'
  import { hex } from '../core/bytes'
  import { endProxy, limitProxy } from '../core/operations'
  import Form from '../parts/Form.svelte'
  import { shown, words } from '../words'
  import At from './At.svelte'
  import { consentWords } from './consent-words'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'
  import { carerName, shortId } from './sentences'
  import Unlock from './Unlock.svelte'

  const { person, patient, proxy, until }: { person: Person; patient: Patient; proxy: Proxy; until: string } = $props()
  const told = consentWords.proxy
  const fromMs = $derived(proxy.limit?.fromMs ?? null)
  const isLimited = $derived(fromMs !== null && fromMs <= patient.view.provenMs)
  const powers = $derived(proxy.powers.map((power) => (isLimited ? told.limited : words.may.powers)[power]))
  let isWidening = $state(false)

  async function set(sensitive: 'withheld' | 'default') {
    await patient.sign(limitProxy(patient.view.pid, proxy.person, sensitive))
    isWidening = false
  }
</script>

<li>
  <h2>{patient.view.carers?.[hex(proxy.person)] ? carerName(patient.view, proxy.person) : words.may.proxy}</h2>
  <p class="row">
    {#if isLimited}<span class="badge">{told.badge}</span>{/if}
    <At {person} {patient} />
  </p>
  <p>{powers.join(' ')}</p>
  {#if !isLimited}<p>{told.includes}</p>{/if}
  {#if proxy.limit?.reason === 'age'}<p>{isLimited ? told.byAge : told.byAgeFrom(shown.day(fromMs!))}</p>{/if}
  {#if proxy.limit?.reason === 'merged'}<p>{told.byMerge}</p>{/if}
  <p class="soft">{until}. {told.number(shortId(proxy.person))}</p>
  {#if !proxy.isOwnChoice}
    <p class="soft small">{told.byHospital}</p>
  {:else}
    {#if isWidening}
      <p class="note warning">{told.widening}</p>
      <Unlock action={told.include} use={() => set('default')} />
    {:else if proxy.limit?.reason === 'withheld'}
      <p class="actions"><button onclick={() => (isWidening = true)}>{told.include}</button></p>
    {:else if proxy.limit && !isLimited}
      <Form action={told.withhold} tone="plain" work={() => set('withheld')} />
    {/if}
    <Form action={words.may.stop} tone="plain" work={() => patient.sign(endProxy(patient.view.pid, proxy.person))} />
  {/if}
</li>
