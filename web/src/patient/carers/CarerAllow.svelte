<!-- A carer gives a permission for somebody's treatment: to an organisation, or to the clinician of a QR code. -->
<script lang="ts">
  import { type Bytes, hex } from '../../core/bytes'
  import { type Chance, chance } from '../../core/operations'
  import { chanceOfVisit, readVisit } from '../../core/visit'
  import Choice from '../../parts/Choice.svelte'
  import Title from '../../parts/Title.svelte'
  import Trouble from '../../parts/Trouble.svelte'
  import { DAY_MS, shown, words } from '../../words'
  import { consentWords } from '../consent-words'
  import { essentialsId } from '../essentials'
  import { type Person } from '../person.svelte'
  import { type Reader, knownReaders } from '../readers'
  import Unlock from '../Unlock.svelte'
  import { type Appointment, type CaredFor, placeFor } from './appointments'
  import { type Wish, allow, deliverCards, essentialsOf, fetchConsents } from './consenting'

  interface Props {
    person: Person
    cared: CaredFor
    appointments: Appointment[]
    /** The content of a clinician's QR code. */
    visit?: string
  }
  interface Prepared {
    clinician?: Reader
    places: { appointment: Appointment; essentials: Bytes[] | null; drawn: Chance }[]
  }
  interface Outcome {
    hospital: string
    error?: unknown
    isDelivered?: boolean
  }

  const { person, cared, appointments, visit }: Props = $props()
  const told = consentWords.carers
  const DAYS = { day: 1, month: 30, year: 365 }
  const organisations = $derived(knownReaders(person).filter((one) => one.kind === 'organisation'))
  const isLimited = $derived(appointments.some((one) => one.isLimited))
  let whom = $state<string>()
  let extent = $state<Wish['extent']>('plain')
  let long = $state<keyof typeof DAYS>('day')
  let outcomes = $state.raw<Outcome[]>([])
  /** No permission can outlast the carer's own powers. */
  const toMs = $derived(Math.min(Date.now() + DAYS[long] * DAY_MS, ...appointments.map((one) => one.toMs)))

  async function prepare(): Promise<Prepared> {
    const { self } = appointments[0]!
    const read = async (content: string) => readVisit(self.ledger.chain, self.view.members, content)
    // The employer or its key may be new.
    const code = visit ? await read(visit).catch(() => self.renew().then(() => read(visit))) : undefined
    const places = appointments.map(async (appointment) => ({
      appointment,
      essentials: isLimited ? null : await essentialsOf(appointment),
      drawn: code ? chanceOfVisit(code.secret, appointment.hospital.organisation) : chance(),
    }))
    const clinician = code && { ...code, kind: 'group' as const, employer: code.employer.organisation }
    const found = await Promise.all(places)
    // One sentence must be true for all hospitals.
    return {
      clinician,
      places: found.every((one) => one.essentials) ? found : found.map((one) => ({ ...one, essentials: null })),
    }
  }

  /** One hospital after the other, because they can share the carer's key and its nonces. */
  async function agree({ places }: Prepared, reader: Reader) {
    const results: Outcome[] = []
    for (const { appointment, essentials, drawn } of places) {
      const hospital = appointment.hospital.name
      try {
        await allow(appointment, { reader, extent, essentials, toMs }, drawn)
        results.push({ hospital, isDelivered: await isDelivered(appointment, drawn).catch(() => false) })
      } catch (error) {
        results.push({ hospital, error })
      }
    }
    if (results.every((one) => one.error)) throw results[0]!.error
    outcomes = results
  }

  async function isDelivered(appointment: Appointment, { consentId }: Chance): Promise<boolean> {
    const left = await deliverCards(appointment, await fetchConsents(appointment))
    return ![consentId, essentialsId(consentId)].some((id) => hex(id) in left)
  }
</script>

{#if outcomes.length}
  <Title text={words.allow.done} />
  {#each outcomes as { hospital, error, isDelivered } (hospital)}
    {#if error}
      <Trouble {error} about="{words.allow.failed(hospital)} " />
    {:else if isDelivered}
      <p class="note success">{words.allow.handed(hospital)}</p>
    {:else}
      <p class="note warning">{words.allow.undelivered(hospital)}</p>
    {/if}
  {/each}
  <p class="actions"><a class="button solid" href="#{placeFor(cared, 'may')}">{words.start.go}</a></p>
{:else}
  <Title text={told.allowTitle(cared.name)} lead={visit ? '' : words.allow.scan} />
  {#await prepare()}
    <p role="status">{words.working}</p>
  {:then prepared}
    {@const reader = prepared.clinician ?? organisations.find((one) => one.id === whom)}
    {@const plain = told.extents[prepared.places.every((one) => one.essentials) ? 'usual' : 'plain']}
    {#if !prepared.clinician}
      {@const answers = Object.fromEntries(organisations.map((one) => [one.id, one.label]))}
      <Choice question={words.allow.whom} {answers} bind:chosen={whom} />
    {/if}
    {#if !isLimited}<Choice
        question={words.allow.what}
        answers={{ plain, all: told.extents.all }}
        bind:chosen={extent}
      />{/if}
    <Choice question={words.allow.long} answers={words.allow.spans} bind:chosen={long} />
    {#if reader}
      <p class="sentence">
        {told.sentence(reader.name, extent === 'all' ? told.extents.all : plain, cared.name, shown.moment(toMs))}
      </p>
      {#if extent === 'plain' && plain === told.extents.plain}<p class="note warning">
          {told.withoutEssentials}
        </p>{/if}
      <p class="soft small">{told.restrictionsHold}</p>
      <Unlock action={words.allow.agree} use={() => agree(prepared, reader)} />
    {/if}
  {:catch error}
    <Trouble {error} />
  {/await}
{/if}
