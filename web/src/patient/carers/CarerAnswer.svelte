<!-- The patient opens her carer's answer, compares a code with them, and appoints them. -->
<script lang="ts">
  import { equal } from '../../core/bytes'
  import { answerCode, readCareLink } from '../../core/care-links'
  import { Explained, Unavailable, WrongLink } from '../../core/errors'
  import Title from '../../parts/Title.svelte'
  import Trouble from '../../parts/Trouble.svelte'
  import { DAY_MS, shown, words } from '../../words'
  import { consentWords } from '../consent-words'
  import { type Person } from '../person.svelte'
  import Unlock from '../Unlock.svelte'
  import { appoint, closeInvitation, openInvitations } from './appointing'

  const { person, link }: { person: Person; link: string } = $props()
  const told = consentWords.carers

  /** The terms are those that she stored, whatever the invitation said when it reached the carer. */
  async function open() {
    const answer = readCareLink(person.patients[0]!.ledger.chain, link)
    if (answer.kind !== 'accept') throw new WrongLink('no answer to an invitation')
    const invitation = (await openInvitations()).find((one) => equal(one.id, answer.id))
    if (!invitation) throw new Explained(told.noInvitation)
    if (answer.carers.length !== invitation.places.length) throw new WrongLink('an answer for other hospitals')
    await person.findHospitals()
    const ids = invitation.places.map(({ pid }, at) => {
      const patient = person.patients.find((one) => equal(one.view.pid, pid))
      if (!patient) throw new Unavailable('one of the hospitals has not answered')
      return [patient, answer.carers[at]!] as const
    })
    return { invitation, ids, code: answerCode(answer) }
  }

  async function confirm({ invitation, ids }: Awaited<ReturnType<typeof open>>) {
    await appoint(new Map(ids), invitation.carer, invitation.terms)
    await closeInvitation(invitation.id)
    location.hash = 'may'
  }
</script>

{#await open()}
  <p role="status">{words.working}</p>
{:then opened}
  {@const { carer, terms } = opened.invitation}
  {@const sentences = terms.isLimited ? consentWords.proxy.limited : words.may.powers}
  <Title text={told.accepted(carer)} lead={shown.list(opened.ids.map(([patient]) => patient.house.name))} />
  <div class="note">
    {#each terms.powers as power (power)}<p>{sentences[power]}</p>{/each}
    {#if !terms.isLimited}<p>{consentWords.proxy.includes}</p>{/if}
    <p>{told.forSpan(shown.span(terms.days * DAY_MS))}</p>
  </div>
  <p class="sentence">{told.askCode(carer)}<br /><strong translate="no">{opened.code}</strong></p>
  <Unlock action={words.allow.agree} use={() => confirm(opened)}>
    <label><input type="checkbox" required /> {told.sameCode}</label>
  </Unlock>
{:catch error}
  <Title text={words.proxy.title} />
  <Trouble {error} />
{/await}
