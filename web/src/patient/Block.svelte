<!-- Blocks a person or an organisation at the patient's hospitals. -->
<script lang="ts">
  import { ENROLMENT_VERSION } from '../core/enrolment'
  import { BLOCK_MARK, block } from '../core/readers'
  import Choice from '../parts/Choice.svelte'
  import Form from '../parts/Form.svelte'
  import Title from '../parts/Title.svelte'
  import { words } from '../words'
  import { searchStaff, signBlock } from './blocking'
  import { consentWords } from './consent-words'
  import { ConsentNames } from './consent-names.svelte'
  import { declineBlocks } from './missing-blocks'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'
  import Preview from './Preview.svelte'
  import { type ListedReader, blocks, loadStaffNames } from './readers'
  import { type Choices, atEach } from './restricting'
  import Unlock from './Unlock.svelte'
  import Where from './Where.svelte'

  const { person, patient }: { person: Person; patient: Patient } = $props()
  const told = consentWords.block
  // svelte-ignore state_referenced_locally
  const names = new ConsentNames(person).followVaults()
  let whom = $state<string>()
  let unticked = $state.raw<readonly Patient[]>([])
  let typed = $state('')
  let found = $state.raw<ListedReader[]>()
  const readers = $derived([...(found ?? []), ...names.readers.filter((one) => !one.isRepeat)])
  const reader = $derived(readers.find((one) => one.id === whom))
  const patients = $derived(person.patients.filter((one) => !unticked.includes(one)))

  const draftOf = ({ view }: Patient) => ({ operations: [block(view.pid, reader!, new Uint8Array(16))], openings: reader!.kind === 'group' ? [[BLOCK_MARK, 'group', reader!.handle]] : [] })

  /** A hospital also knows its partners' staff, but the employer's own answer is the better one. */
  async function search() {
    const answers = await Promise.allSettled(patients.map((one) => searchStaff(one, typed)))
    const all = answers.flatMap((one) => (one.status === 'fulfilled' ? one.value : []))
    const failure = answers.find((one) => one.status === 'rejected')
    names.guests = all
    found = failure && !all.length ? undefined : all.filter((one) => one.kind === 'group' || !all.some((other) => other.kind === 'group' && other.label === one.label))
    if (failure) throw failure.reason
  }

  async function work(choicesAt: (patient: Patient) => Choices) {
    await atEach(patients, (one) => signBlock(one, reader!, choicesAt(one).operations))
    for (const one of unticked) await declineBlocks(one, person.permissions.filter(({ permission }) => blocks(permission, reader!)))
    location.hash = 'may'
  }

  $effect(() => void loadStaffNames(person))
</script>

<Title text={told.title} lead={told.lead} />
{#if (patient.view.version ?? 0) < ENROLMENT_VERSION}
  <p class="note warning">{told.unsupported}</p>
{:else}
  <Where {person} bind:unticked />
  {#if patients.length > 1}<p class="soft small">{told.linkable}</p>{/if}
  <Form action={told.search} tone="plain" work={search}>
    <label class="field">{told.name} <input required maxlength="100" autocomplete="off" dir="auto" bind:value={typed} /></label>
  </Form>
  <p role="status" class={{ note: found }}>{found && (found.length ? told.found : told.notFound)}</p>
  <Choice question={words.allow.whom} answers={Object.fromEntries(readers.map((one) => [one.id, one.label]))} bind:chosen={whom} />
  {#if reader && patients.length}
    <p class="sentence">{told.sentence(reader.name)}</p>
    {#if reader.kind === 'organisation'}<p class="note warning">{told.everybody}</p>{/if}
    <Preview {names} {patients} kind="restrict" {draftOf}>
      {#snippet children(choicesAt)}<Unlock action={told.action} tone="danger" use={() => work(choicesAt)} />{/snippet}
    </Preview>
  {/if}
  <p class="limits">{told.limits}</p>
{/if}
