<!-- The patient names an attorney, by a link or by their number. Parents and court guardians are entered by two organisations. -->
<script lang="ts">
  import { hex, unhex } from '../core/bytes'
  import { type ProxyTerms, writeCareLink } from '../core/care-links'
  import { NAME_LENGTH_MAX } from '../core/links'
  import Choice from '../parts/Choice.svelte'
  import Form from '../parts/Form.svelte'
  import Title from '../parts/Title.svelte'
  import { words } from '../words'
  import { type CarerInvitation, appoint, closeInvitation, invite, openInvitations } from './carers/appointing'
  import CarerAnswer from './carers/CarerAnswer.svelte'
  import { consentWords } from './consent-words'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'
  import { hasRestrictions } from './restricting'
  import ShareLink from './ShareLink.svelte'
  import Unlock from './Unlock.svelte'
  import Where from './Where.svelte'

  const { person, patient, link }: { person: Person; patient: Patient; link: string } = $props()
  const told = words.proxy
  const { carers } = consentWords
  const DAYS = { day: 1, month: 30, year: 365 }

  let how = $state<keyof typeof carers.ways>('link')
  let unticked = $state.raw<readonly Patient[]>([])
  let name = $state('')
  let carer = $state('')
  let number = $state('')
  let may = $state({ consent: false, erase: false })
  let long = $state<keyof typeof DAYS>('month')
  let sensitive = $state<'withheld' | 'default'>()
  let invitations = $state.raw<CarerInvitation[]>([])
  let isSending = $state(false)
  const isLimited = $derived(sensitive === 'withheld')
  const patients = $derived(person.patients.filter((one) => !unticked.includes(one)))
  const terms: ProxyTerms = $derived({ powers: (['read', 'consent', 'erase'] as const).filter((one) => one === 'read' || (may[one] && !(one === 'erase' && isLimited))), isLimited, days: DAYS[long] })

  void openInvitations().then((stored) => (invitations = stored))

  async function makeLink() {
    invitations = await invite(patients, { name: name.trim(), carer: carer.trim(), terms })
    isSending = true
  }

  async function appointByNumber() {
    const id = unhex(number.replace(/\s/g, ''))
    await appoint(new Map(patients.map((one) => [one, id])), carer.trim(), terms)
    location.hash = 'may'
  }
</script>

{#snippet questions()}
  <label class="field">{carers.theirName} <input required={how === 'link'} pattern=".*\S.*" maxlength={NAME_LENGTH_MAX} autocomplete="off" bind:value={carer} /></label>
  {#if hasRestrictions(patient)}<Choice question={consentWords.proxy.which} answers={consentWords.proxy.records} bind:chosen={sensitive} />{/if}
  <fieldset>
    <legend>{consentWords.proxy.powers}</legend>
    <p>{isLimited ? consentWords.proxy.limited.read : words.may.powers.read}</p>
    <label><input type="checkbox" bind:checked={may.consent} /> {isLimited ? consentWords.proxy.limited.consent : words.may.powers.consent}</label>
    {#if !isLimited}<label><input type="checkbox" bind:checked={may.erase} /> {words.may.powers.erase}</label>{/if}
    <p class="soft small">{carers.further}</p>
  </fieldset>
  <Choice question={words.allow.long} answers={words.allow.spans} bind:chosen={long} />
{/snippet}

{#snippet sending(one: CarerInvitation)}
  <ShareLink action={consentWords.trust.send(one.carer)} fragment={writeCareLink(patient.ledger.chain, { kind: 'invite', ...one })} />
{/snippet}

{#if link}
  <CarerAnswer {person} {link} />
{:else if isSending}
  <Title text={consentWords.trust.send(invitations[0]!.carer)} lead={carers.sendWhy} />
  {@render sending(invitations[0]!)}
{:else}
  <Title text={told.title} lead={hasRestrictions(patient) ? consentWords.proxy.lead : told.lead} />
  {#if invitations.length}
    <ul class="cards">
      {#each invitations as one (hex(one.id))}
        <li>
          <h2>{one.carer} <span class="badge">{consentWords.trust.unanswered}</span></h2>
          {@render sending(one)}
          <Form action={carers.cancel} tone="plain" work={async () => (invitations = await closeInvitation(one.id))} />
        </li>
      {/each}
    </ul>
  {/if}
  <Choice question={carers.how} answers={carers.ways} bind:chosen={how} />
  <Where {person} bind:unticked />
  {#if patients.length && how === 'link'}
    <Form action={carers.makeLink} work={makeLink}>
      <label class="field">{consentWords.trust.sender} <input required pattern=".*\S.*" maxlength={NAME_LENGTH_MAX} autocomplete="name" bind:value={name} /></label>
      {@render questions()}
    </Form>
  {:else if patients.length}
    <Unlock action={words.allow.agree} use={appointByNumber}>
      <label class="field">{told.number} <input required pattern={'\\s*([0-9a-fA-F]\\s*){32}'} autocomplete="off" spellcheck="false" bind:value={number} /></label>
      {@render questions()}
    </Unlock>
  {/if}
{/if}
