<!-- Blocks a person or an organisation at the patient's hospitals. -->
<script lang="ts">
  import { ENROLMENT_VERSION } from '../core/enrolment'
  import { Explained } from '../core/errors'
  import { block } from '../core/readers'
  import Choice from '../parts/Choice.svelte'
  import Title from '../parts/Title.svelte'
  import { shown, words } from '../words'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'
  import { hasBlocked, knownReaders, loadStaffNames } from './readers'
  import Unlock from './Unlock.svelte'
  import Where from './Where.svelte'

  const { person, patient }: { person: Person; patient: Patient } = $props()
  const told = words.block
  let whom = $state<string>()
  let unticked = $state.raw<readonly Patient[]>([])
  const readers = $derived(knownReaders(person).filter((one) => !one.isRepeat))
  const reader = $derived(readers.find((one) => one.id === whom))
  const patients = $derived(person.patients.filter((one) => !unticked.includes(one)))

  async function work() {
    const remaining = patients.filter((one) => !hasBlocked(one, reader!))
    const results = await Promise.allSettled(remaining.map((one) => one.sign(block(one.view.pid, reader!))))
    const failed = remaining.filter((_, at) => results[at]!.status === 'rejected')
    if (results[0]?.status === 'rejected' && failed.length === remaining.length) throw results[0].reason
    if (failed.length) throw new Explained(words.allow.failed(shown.list(failed.map((one) => one.house.name))))
    location.hash = 'may'
  }

  $effect(() => void loadStaffNames(person))
</script>

<Title text={told.title} lead={told.lead} />
{#if (patient.view.version ?? 0) < ENROLMENT_VERSION}
  <p class="note warning">{told.unsupported}</p>
{:else}
  <Choice question={words.allow.whom} answers={Object.fromEntries(readers.map((one) => [one.id, one.label]))} bind:chosen={whom} />
  <Where {person} bind:unticked />
  {#if reader && patients.length}
    <p class="sentence">{told.sentence(reader.name)}</p>
    {#if reader.kind === 'organisation'}<p class="note warning">{told.everybody}</p>{/if}
    <Unlock action={told.action} tone="danger" use={work} />
  {/if}
  <p class="limits">{told.limits}</p>
{/if}
