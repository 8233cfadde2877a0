<!-- Ends a permission or lifts a restriction, once the patient has seen what that changes. -->
<script lang="ts">
  import { type Permission } from '../core/affairs'
  import { revoke } from '../core/operations'
  import Form from '../parts/Form.svelte'
  import { words } from '../words'
  import { type ConsentNames } from './consent-names.svelte'
  import { consentWords } from './consent-words'
  import { type Patient } from './patient.svelte'
  import Preview from './Preview.svelte'
  import { type Choices, atEach, restricts, signConsents, withSecondHalf } from './restricting'
  import Unlock from './Unlock.svelte'

  const { names, entries, action }: { names: ConsentNames; entries: readonly { patient: Patient; permission: Permission }[]; action: string } = $props()
  const { confirm } = consentWords.preview
  const patients = $derived([...new Set(entries.map((one) => one.patient))])
  let isAsking = $state(false)

  const draftOf = (patient: Patient) => ({ operations: entries.filter((one) => one.patient === patient).flatMap((one) => withSecondHalf(patient, one.permission)).map((one) => revoke(one.consent)) })
  const end = (choicesAt: (patient: Patient) => Choices) => atEach(patients, (one) => signConsents(one, [...draftOf(one).operations, ...choicesAt(one).operations]))
</script>

<p class="actions"><button aria-expanded={isAsking} onclick={() => (isAsking = !isAsking)}>{isAsking ? words.allow.decline : action}</button></p>
{#if isAsking}
  <Preview {names} {patients} kind="end" {draftOf}>
    {#snippet children(choicesAt)}
      {#if entries.some((one) => restricts(one.permission)) || patients.some((one) => choicesAt(one).isRestricting)}
        <Unlock action={confirm} use={() => end(choicesAt)} />
      {:else}
        <Form action={confirm} work={() => end(choicesAt)} />
      {/if}
    {/snippet}
  </Preview>
{/if}
