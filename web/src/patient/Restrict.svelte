<!-- Makes a restriction that names nobody: a hidden visit, an objection, the default turned off, or a condition. -->
<script lang="ts">
  import { concat, random } from '../core/bytes'
  import { pack } from '../core/codec'
  import { sha256 } from '../core/crypto'
  import { type Restricting, restrict } from '../core/restricting'
  import { readRestriction } from '../core/restrictions'
  import { bytes } from '../core/rows'
  import { type Condition } from '../core/templates'
  import Choice from '../parts/Choice.svelte'
  import Title from '../parts/Title.svelte'
  import { shown, words } from '../words'
  import ConditionChoice from './ConditionChoice.svelte'
  import { ConsentNames } from './consent-names.svelte'
  import { consentWords } from './consent-words'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'
  import Preview from './Preview.svelte'
  import { keepVisible } from './reopening'
  import { type Choices, atEach, consentOf, hasRestrictions, signConsents } from './restricting'
  import Unlock from './Unlock.svelte'
  import VisitChoice from './VisitChoice.svelte'
  import type { PastVisit } from './visits'
  import Where from './Where.svelte'

  const { person, patient: first }: { person: Person; patient: Patient } = $props()
  const told = consentWords.restrict
  const PURPOSES = ['HRESCH', 'PUBHLTH', 'HPAYMT', 'TREAT'] as const
  // svelte-ignore state_referenced_locally
  const names = new ConsentNames(person).followVaults()
  const salt = random(32)

  let kind = $state<keyof typeof told.kinds>()
  let unticked = $state.raw<readonly Patient[]>([])
  let visits = $state.raw<PastVisit[]>([])
  let objected = $state<Record<string, boolean>>({})
  let condition = $state.raw<Condition | null | undefined>(null)

  const ticked = $derived(person.patients.filter((one) => !unticked.includes(one)))
  const purposes = $derived(PURPOSES.filter((one) => objected[one]))
  const patients = $derived(ticked.filter((one) => wantedAt(one).length))

  function wantedAt(patient: Patient): Restricting[] {
    if (kind === 'visit') return visits.filter((one) => one.patient === patient).map((one) => ({ encounters: [...one.own, ...one.unclear], kept: one.kept }))
    if (kind === 'purpose') return purposes.map((one) => ({ purposes: one === 'TREAT' ? [one, 'ETREAT'] : [one] }))
    if (kind === 'condition') return condition ? [{ condition }] : []
    return kind === 'default' ? [{ isDefaultOnly: true }] : []
  }

  /** The id follows from the terms, so that trying again after a failure makes no second restriction. */
  function operationOf({ view: { pid } }: Patient, wanted: Restricting) {
    return restrict(pid, wanted, sha256(concat(salt, pack(restrict(pid, wanted, salt)))).subarray(0, 16))
  }

  const restrictionsAt = (patient: Patient) => wantedAt(patient).map((one) => operationOf(patient, one))
  const keptAt = (patient: Patient) => keepVisible(patient.view.pid, wantedAt(patient), restrictionsAt(patient).map(([, id]) => bytes(id)))
  const draftOf = (patient: Patient) => ({ operations: [...restrictionsAt(patient), ...keptAt(patient)] })
  const visitsAt = (patient: Patient) => shown.list(restrictionsAt(patient).map((one) => names.records(patient, readRestriction(one))))
  const sentences = $derived(
    new Set(patients.flatMap((patient) => wantedAt(patient).map((one) => names.restriction(patient, readRestriction(operationOf(patient, one)), one.condition)))),
  )

  async function sign(choicesAt: (patient: Patient) => Choices) {
    await atEach(patients, async (patient) => {
      const missing = restrictionsAt(patient).filter(([, id]) => !consentOf(patient, bytes(id)))
      if (missing.length) await signConsents(patient, [...missing, ...keptAt(patient), ...choicesAt(patient).operations])
      await names.keepVisits(patient)
    })
    location.hash = 'may'
  }
</script>

{#if !hasRestrictions(first)}
  <Title text={told.title} />
  <p class="note warning">{told.unsupported}</p>
{:else}
  <Title text={told.title} lead={told.lead} />
  <Choice question={told.question} answers={told.kinds} bind:chosen={kind} />
  <Where {person} bind:unticked />
  {#if kind === 'visit'}
    {#key ticked.map((one) => one.id).join()}<VisitChoice {names} patients={ticked} pick={(some) => (visits = some)} />{/key}
  {:else if kind === 'purpose'}
    <fieldset>
      <legend>{told.purpose}</legend>
      {#each PURPOSES as one (one)}<label><input type="checkbox" bind:checked={objected[one]} /> {words.purposes[one]}</label>{/each}
    </fieldset>
  {:else if kind === 'condition'}
    <ConditionChoice patient={first} pick={(one) => (condition = one)} ifNone={told.noConditions} />
  {/if}
  {#if patients.length}
    {#each sentences as sentence (sentence)}<p class="sentence">{sentence}</p>{/each}
    <Preview {names} {patients} kind="restrict" {draftOf} exceptionAt={kind === 'visit' && !visits.some((one) => one.kept?.length) ? visitsAt : undefined}>
      {#snippet children(choicesAt)}<Unlock action={told.action} tone="danger" use={() => sign(choicesAt)} />{/snippet}
    </Preview>
  {/if}
{/if}
<p class="actions"><a class="button" href="#block">{consentWords.block.title}</a></p>
