<!-- The exceptions to a new permission. Each becomes a restriction of its own, which holds against every other way in too. -->
<script lang="ts">
  import { equal } from '../core/bytes'
  import { type Restricting } from '../core/restricting'
  import { type ConsentNames } from './consent-names.svelte'
  import { consentWords } from './consent-words'
  import { type Patient } from './patient.svelte'
  import { type Reader } from './readers'
  import VisitChoice from './VisitChoice.svelte'
  import type { PastVisit } from './visits'

  interface Props {
    names: ConsentNames
    patients: readonly Patient[]
    reader?: Reader
    /** It gets undefined while she has asked for an exception, and has not said which. */
    pick: (exceptionsAt: ((patient: Patient) => Restricting[]) | undefined) => void
  }

  const { names, patients, reader, pick }: Props = $props()
  const told = consentWords.except
  let hidesVisits = $state(false)
  let visits = $state.raw<PastVisit[]>([])
  let excepted = $state<Record<string, boolean>>({})
  const staff = $derived(reader?.kind === 'organisation' ? names.readers.filter((one) => one.kind === 'person' && !one.isRepeat && equal(one.employer, reader.handle)) : [])

  $effect(() => {
    const people = staff.filter((one) => excepted[one.id]).map((one) => ({ readers: [one] }))
    const hidden = hidesVisits ? visits : []
    const visitsAt = (patient: Patient) => hidden.filter((one) => one.patient === patient).map((one) => ({ encounters: [...one.own, ...one.unclear], kept: one.kept }))
    pick(hidesVisits && !hidden.length ? undefined : (patient) => [...people, ...visitsAt(patient)])
  })
</script>

<fieldset>
  <legend>{told.question}</legend>
  {#each staff as one (one.id)}<label><input type="checkbox" bind:checked={excepted[one.id]} /> {told.person(one.label)}</label>{/each}
  <label><input type="checkbox" bind:checked={hidesVisits} /> {told.visit}</label>
</fieldset>
{#if hidesVisits}
  {#key patients.map((one) => one.id).join()}<VisitChoice {names} {patients} pick={(some) => (visits = some)} />{/key}
{/if}
