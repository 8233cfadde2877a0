<!-- Where a clinician's QR code leads: one sentence to agree to. -->
<script lang="ts">
  import { equal } from '../core/bytes'
  import { Explained } from '../core/errors'
  import { chanceOfVisit, readVisit } from '../core/visit'
  import Title from '../parts/Title.svelte'
  import Trouble from '../parts/Trouble.svelte'
  import { words } from '../words'
  import Grant from './Grant.svelte'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'

  const { person, patient, link }: { person: Person; patient: Patient; link: string } = $props()
  const told = words.allow

  async function open() {
    const read = async () => readVisit(patient.ledger.chain, patient.view.members, link)
    const visit = await read().catch(() => patient.renew().then(read)) // The employer or its key may be new.
    const { consentId } = chanceOfVisit(visit.secret, patient.persona.organisation)
    if (patient.view.permissions.some((one) => equal(one.consent, consentId))) throw new Explained(told.usedCode)
    return visit
  }
  const opening = open()
</script>

{#await opening}
  <Title text={told.question} lead={words.working} />
{:then { secret, name, handle, employer, signed }}
  <Grant {person} visit={secret} reader={{ kind: 'group', handle, name, employer: employer.organisation, signed }}>
    <Title text={told.question} />
    <p class="soft small">{told.confirmed(employer.name)}</p>
  </Grant>
{:catch error}
  <Title text={told.title} />
  <Trouble {error} />
{/await}
