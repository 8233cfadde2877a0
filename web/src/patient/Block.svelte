<!-- Blocks a person or an organisation at the patient's hospitals. -->
<script lang="ts">
  import { ENROLMENT_VERSION } from '../core/enrolment'
  import { block } from '../core/readers'
  import Choice from '../parts/Choice.svelte'
  import Title from '../parts/Title.svelte'
  import { words } from '../words'
  import { consentWords } from './consent-words'
  import { ConsentNames } from './consent-names.svelte'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'
  import Preview from './Preview.svelte'
  import { hasBlocked, loadStaffNames } from './readers'
  import { type Choices, atEach, signConsents } from './restricting'
  import Unlock from './Unlock.svelte'
  import Where from './Where.svelte'

  const { person, patient }: { person: Person; patient: Patient } = $props()
  const told = consentWords.block
  // svelte-ignore state_referenced_locally
  const names = new ConsentNames(person).followVaults()
  let whom = $state<string>()
  let unticked = $state.raw<readonly Patient[]>([])
  const readers = $derived(names.readers.filter((one) => !one.isRepeat))
  const reader = $derived(readers.find((one) => one.id === whom))
  const patients = $derived(person.patients.filter((one) => !unticked.includes(one)))

  const draftOf = ({ view }: Patient) => ({ operations: [block(view.pid, reader!, new Uint8Array(16))] })

  async function work(choicesAt: (patient: Patient) => Choices) {
    await atEach(patients.filter((one) => !hasBlocked(one, reader!)), (one) => signConsents(one, [block(one.view.pid, reader!), ...choicesAt(one).operations]))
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
    <Preview {names} {patients} kind="restrict" {draftOf}>
      {#snippet children(choicesAt)}<Unlock action={told.action} tone="danger" use={() => work(choicesAt)} />{/snippet}
    </Preview>
  {/if}
  <p class="limits">{told.limits}</p>
{/if}
