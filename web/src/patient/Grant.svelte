<!-- The terms of a permission, the sentence that sums them up, and the unlock that gives it. -->
<script lang="ts">
  import { type Snippet, untrack } from 'svelte'
  import { SvelteMap } from 'svelte/reactivity'
  import { type Bytes, hex, unhex } from '../core/bytes'
  import { fetchEssentialClasses } from '../core/effects'
  import { Explained } from '../core/errors'
  import { chance } from '../core/operations'
  import { type Restricting, restrict } from '../core/restricting'
  import { readRestriction } from '../core/restrictions'
  import { type Condition } from '../core/templates'
  import { chanceOfVisit } from '../core/visit'
  import { saveAs } from '../files'
  import Choice from '../parts/Choice.svelte'
  import Form from '../parts/Form.svelte'
  import Title from '../parts/Title.svelte'
  import Trouble from '../parts/Trouble.svelte'
  import { DAY_MS, shown, words } from '../words'
  import { type Shelves, partOf } from './chart'
  import ConditionChoice from './ConditionChoice.svelte'
  import { sentenceOf } from './conditions'
  import { ConsentNames } from './consent-names.svelte'
  import { consentWords } from './consent-words'
  import { deliver, undeliveredOf } from './delivery'
  import { essentialsId } from './essentials'
  import Exceptions from './Exceptions.svelte'
  import { type Terms, conditionRestriction, draftGrant, give } from './granting'
  import Kinds from './Kinds.svelte'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'
  import Preview from './Preview.svelte'
  import { type Reader, hasBlocked, onAllDevices } from './readers'
  import { type Choices, hasRestrictions } from './restricting'
  import Unlock from './Unlock.svelte'
  import Where from './Where.svelte'
  import type { Essential } from './withheld'
  import Withheld from './Withheld.svelte'

  /** `visit` is the secret in a clinician's QR code. `children` is shown until the permission is given. */
  const { person, reader, visit, children }: { person: Person; reader?: Reader; visit?: Bytes; children: Snippet } = $props()
  const told = words.allow
  const DAYS = { day: 1, month: 30, year: 365 }
  const { TREAT, ETREAT, HRESCH, HPAYMT } = words.purposes
  const { plain, all } = words.extents
  // svelte-ignore state_referenced_locally
  const names = new ConsentNames(person).followVaults()
  /** For the preview only, so that no hospital learns a real card's salt before she agrees. */
  const trial = chance()
  /** A hospital that does not answer must not keep her from agreeing. */
  const WAIT_MS = 4000
  /** Each hospital's handles for allergies and medicines. Null while it does not give them. */
  const essentials = new SvelteMap<Patient, Bytes[] | null>()

  interface Outcome { patient: Patient; id: string; error?: unknown; undeliveredCard?: string | null }

  let unticked = $state.raw<readonly Patient[]>([])
  let what = $state<'plain' | 'all' | 'kinds'>('plain')
  let withEssentials = $state(true)
  let picked = $state.raw<Shelves>({})
  let why = $state<'TREAT' | 'ETREAT' | 'HRESCH' | 'HPAYMT'>('TREAT')
  let long = $state<keyof typeof DAYS>('day')
  let condition = $state.raw<Condition | null | undefined>(null)
  let exceptionsAt = $state.raw<((patient: Patient) => Restricting[]) | undefined>(() => [])
  let outcomes = $state.raw<Outcome[]>([])

  const patients = $derived(person.patients.filter((one) => !unticked.includes(one)))
  /** Each hospital has its own handles for the kinds of records. */
  const only = $derived(patients.length === 1 ? patients[0] : undefined)
  const shelves = $derived(only ? Object.values(picked) : [])
  const isForCare = $derived(why === 'TREAT' || why === 'ETREAT')
  const isUsual = $derived(isForCare && what === 'plain' && withEssentials)
  const lacking = $derived(isUsual ? patients.filter((one) => essentials.get(one) === null) : [])
  /** Where a permission for her care leaves out some allergies or medicines, or could. */
  const withholding = $derived(isUsual ? lacking : isForCare && what !== 'all' ? patients : [])
  /** Empty while no kind is picked: to the ledger, no compartments mean all records. */
  const extent = $derived(isUsual && lacking.length < patients.length ? consentWords.essentials.usual : what !== 'kinds' ? words.extents[what] : shelves.length ? partOf(shelves) : '')
  const toMs = $derived(person.patients[0]!.ledger.nowMs() + DAYS[long] * DAY_MS)

  const canRestrict = $derived(patients.every(hasRestrictions))
  const isComplete = $derived(Boolean(reader && extent && patients.length && condition !== undefined && exceptionsAt))
  const restrictions = $derived(isComplete && canRestrict ? new Set(patients.flatMap(restrictionsAt)) : new Set<string>())

  $effect(() => void (names.guests = reader && visit ? [reader] : []))

  $effect(() => person.patients.forEach((one) => untrack(() => essentials.has(one) || askForEssentials(one))))

  async function askForEssentials(patient: Patient) {
    const giveUp = () => essentials.has(patient) || essentials.set(patient, null)
    setTimeout(giveUp, WAIT_MS)
    await patient.ledger.atVault(patient.persona, (vault) => fetchEssentialClasses(vault, patient.view.pid)).then((classes) => essentials.set(patient, classes), giveUp)
  }

  /** A permission for kinds names a vault's compartments. */
  const isWithheld = ({ patient, stored }: Essential) =>
    withholding.includes(patient) && stored && (what === 'kinds' ? !(hex(stored.compartment) in picked) : stored.isSensitive)

  function scope(): Pick<Terms, 'compartments' | 'isPlain'> {
    if (what !== 'kinds') return { compartments: [], isPlain: what === 'plain' }
    const compartments = Object.keys(picked).map((handle) => ({ handle: unhex(handle), name: null }))
    return { compartments, isPlain: !shelves.some((one) => one.isSensitive) }
  }

  const termsAt = (patient: Patient): Terms => ({ ...scope(), purposes: [why], toMs, condition, exceptions: exceptionsAt?.(patient) ?? [], essentials: isUsual ? essentials.get(patient) : null })
  const draftOf = (patient: Patient, setsAside: readonly Bytes[]) => draftGrant(patient, reader!, { ...termsAt(patient), fromMs: 0 }, trial, setsAside)

  /** Return the sentences of the restrictions that are written with the permission. */
  function restrictionsAt(patient: Patient): string[] {
    const terms = termsAt(patient)
    return [...conditionRestriction(reader!, terms), ...terms.exceptions].map((one) => {
      const period = one.toMs ? words.may.until(shown.moment(one.toMs)) : words.may.endless
      return `${names.restriction(patient, readRestriction(restrict(patient.view.pid, one)), one.condition)} ${period}.`
    })
  }

  async function delivered({ patient, id }: Outcome): Promise<Outcome> {
    await deliver(patient)
    const left = await undeliveredOf(patient)
    return { patient, id, undeliveredCard: left[id]?.card ?? left[hex(essentialsId(unhex(id)))]?.card }
  }

  async function giveAt(patient: Patient, chosen: Reader, terms: Terms, choices: Choices): Promise<Outcome> {
    const drawn = visit ? chanceOfVisit(visit, patient.persona.organisation) : chance()
    const outcome = { patient, id: hex(drawn.consentId) }
    try {
      const whole = await onAllDevices(patient, chosen)
      const isBlocked = [whole, { kind: 'organisation', handle: whole.employer } as const].some((one) => hasBlocked(patient, one, choices.setsAside))
      if (isBlocked) throw new Explained(hasRestrictions(patient) ? consentWords.except.blocked : told.blocked)
      await give(patient, whole, terms, drawn, choices)
      await names.keepVisits(patient)
      return await delivered(outcome)
    } catch (error) {
      return { ...outcome, error }
    }
  }

  async function agree(choicesAt: (patient: Patient) => Choices) {
    const results = await Promise.all(patients.map((one) => giveAt(one, reader!, termsAt(one), choicesAt(one))))
    if (results.every((one) => one.error)) throw results[0]!.error
    outcomes = results
  }

  async function deliverAgain(outcome: Outcome) {
    await outcome.patient.renew()
    outcomes = outcomes.with(outcomes.indexOf(outcome), await delivered(outcome))
  }
</script>

{#snippet questions()}
  <Where {person} bind:unticked />
  <Choice question={told.what} answers={{ plain, all, kinds: told.kinds }} bind:chosen={what} />
  {#if what === 'plain' && isForCare}
    <fieldset>
      <legend>{consentWords.essentials.title}</legend>
      <label><input type="checkbox" bind:checked={withEssentials} /> {consentWords.essentials.include}</label>
      {#if visit}<p class="soft small">{consentWords.essentials.why}</p>{/if}
    </fieldset>
  {/if}
  {#if what === 'kinds'}
    {#key only}{#if only}<Kinds patient={only} pick={(some) => (picked = some)} />{:else}<p class="note info">{told.oneHospital}</p>{/if}{/key}
  {/if}
  {#if !visit}<Choice question={told.why} answers={{ TREAT, ETREAT, HRESCH, HPAYMT }} bind:chosen={why} />{/if}
  <Choice question={told.long} answers={told.spans} bind:chosen={long} />
  <ConditionChoice patient={person.patients[0]!} pick={(one) => (condition = one)} />
  {#if condition && !canRestrict}
    <p class="note warning">{consentWords.except.unenforced}</p>
  {:else if condition && what === 'kinds'}
    <p class="note info">{consentWords.except.ownLimit}</p>
  {/if}
  {#if canRestrict}<Exceptions {names} {patients} {reader} pick={(some) => (exceptionsAt = some)} />{/if}
{/snippet}

{#if outcomes.length}
  <Title text={told.done} />
  {#each outcomes as outcome (outcome.id)}
    {@const { patient: { house, ledger }, error, undeliveredCard } = outcome}
    {#if error}
      <Trouble {error} about="{told.failed(house.name)} " />
    {:else if !undeliveredCard}
      <p class="note success">{told.handed(house.name)}</p>
    {:else if ledger.hasVault(house.organisation)}
      <div class="note warning"><p>{told.undelivered(house.name)}</p><Form action={words.errors.again} work={() => deliverAgain(outcome)} /></div>
    {:else}
      <div class="note warning">
        <p>{told.card(house.name)}</p>
        <p class="actions"><button onclick={() => saveAs('permission.json', undeliveredCard)}>{told.save}</button></p>
      </div>
    {/if}
  {/each}
  <p class="actions"><a class="button solid" href="#may">{words.start.go}</a></p>
{:else}
  {@render children()}
  {#if !visit}{@render questions()}{/if}
  <p class="sentence" class:brief={visit}>
    {isComplete ? told.sentence(reader!.name, extent, words.purposes[why], shown.moment(toMs)) : told.answerAll}
    {#if isComplete && condition}{words.policies.condition(sentenceOf(condition.template, condition.values))}{/if}
  </p>
  {#if !visit && isComplete && isUsual && lacking.length < patients.length}<p class="note info">{consentWords.essentials.why}</p>{/if}
  {#if isComplete && withholding.length}
    {@const warning = isUsual ? consentWords.essentials.lacking(shown.list(lacking.map((one) => one.house.name))) : consentWords.essentials[what === 'kinds' ? 'unpicked' : 'sensitive']}
    {#key withholding.map((one) => one.id).join()}<Withheld patients={withholding} {warning} {isWithheld} />{/key}
  {/if}
  {#if restrictions.size}
    <div class="note">
      <p>{consentWords.except.own}</p>
      {#each restrictions as sentence (sentence)}<p><strong>{sentence}</strong></p>{/each}
      <p class="soft small">{consentWords.restrict.public}</p>
    </div>
  {/if}
  {#if isComplete && person.hasSeveral}<p class={visit ? 'soft small' : 'note'}>{told.keptBy(shown.list(patients.map((one) => one.house.name)))}</p>{/if}
  {#if visit}<details><summary>{told.change}</summary>{@render questions()}</details>{/if}
  {#if isComplete && patients.every((one) => essentials.has(one))}
    {#key hex(reader!.handle)}
      <Preview {names} {patients} kind="grant" {draftOf} isBrief={Boolean(visit)}>
        {#snippet children(choicesAt)}<Unlock action={told.agree} use={() => agree(choicesAt)} />{/snippet}
      </Preview>
    {/key}
  {/if}
  <p class="actions"><a class="button" href="#may">{told.decline}</a></p>
{/if}

<style>
  .brief { margin: 0.6rem 0 0.4rem; padding: 0.6rem 0.8rem; font-size: 1rem; }
</style>
