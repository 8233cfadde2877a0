<!-- A carer accepts a patient's invitation, or adds the child whom the desk has registered her for. -->
<script lang="ts">
  import { equal } from '../../core/bytes'
  import { type CareMessage, answerCode, readCareLink, writeCareLink } from '../../core/care-links'
  import { Explained, WrongLink } from '../../core/errors'
  import { memberOf } from '../../names'
  import Form from '../../parts/Form.svelte'
  import Title from '../../parts/Title.svelte'
  import Trouble from '../../parts/Trouble.svelte'
  import { DAY_MS, shown, words } from '../../words'
  import { consentWords } from '../consent-words'
  import { type Patient } from '../patient.svelte'
  import { type Person } from '../person.svelte'
  import ShareLink from '../ShareLink.svelte'
  import { type CaredFor, placeFor, remember } from './appointments'
  import { powerSentences } from './powers'

  type Offer = Exclude<CareMessage, { kind: 'accept' }>

  const { person, patient, link }: { person: Person; patient: Patient; link: string } = $props()
  const told = consentWords.carers
  let accepted = $state.raw<{ cared: CaredFor; answer: Extract<CareMessage, { kind: 'accept' }> }>()

  async function open(): Promise<Offer> {
    const message = readCareLink(patient.ledger.chain, link)
    if (message.kind === 'accept') throw new WrongLink('an answer, not an invitation')
    await person.findHospitals()
    const isOwn = message.places.some(({ pid }) => person.patients.some((one) => equal(one.view.pid, pid)))
    if (isOwn) throw new Explained(told.yourself)
    return message
  }

  /** She answers with her own id at each hospital where she has one, so that no id links more records than it must. */
  async function accept(offer: Offer) {
    const cared = await remember(offer.name, offer.places)
    if (offer.kind === 'registered') return void (location.hash = placeFor(cared))
    const selves = offer.places.map(
      ({ organisation }) => person.patients.find((one) => equal(one.persona.organisation, organisation)) ?? patient,
    )
    accepted = { cared, answer: { kind: 'accept', id: offer.id, carers: selves.map((one) => one.view.pid) } }
  }

  const hospitalsOf = ({ places }: Offer) =>
    shown.list(places.map((one) => memberOf(patient.view.members, one.organisation)?.name ?? words.hospital))
</script>

{#await open()}
  <p role="status">{words.working}</p>
{:then offer}
  {#if accepted}
    <Title text={told.answerTitle(offer.name)} lead={told.answerWhy} />
    <ShareLink action={told.sendAnswer} fragment={writeCareLink(patient.ledger.chain, accepted.answer)} />
    <p class="sentence">{told.readCode}<br /><strong translate="no">{answerCode(accepted.answer)}</strong></p>
    <p class="actions"><a class="button" href="#{placeFor(accepted.cared)}">{words.start.go}</a></p>
  {:else}
    <Title text={offer.kind === 'invite' ? told.invited(offer.name) : told.act(offer.name)} lead={hospitalsOf(offer)} />
    {#if offer.kind === 'invite'}
      <div class="note">
        {#each powerSentences(offer.terms) as sentence (sentence)}<p>{sentence}</p>{/each}
        <p>{told.forSpan(shown.span(offer.terms.days * DAY_MS))}</p>
      </div>
    {/if}
    <Form action={offer.kind === 'invite' ? told.accept : words.start.go} work={() => accept(offer)}>
      <p class="note info">{told.logged(offer.name)}</p>
    </Form>
  {/if}
{:catch error}
  <Title text={told.people} />
  <Trouble {error} />
{/await}
