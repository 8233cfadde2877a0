<!-- Offers a patient the blocks that she has at her other hospitals. -->
<script lang="ts">
  import { onMount } from 'svelte'
  import { hex } from '../core/bytes'
  import { kept } from '../keep'
  import { shown, words } from '../words'
  import { signBlock } from './blocking'
  import { ConsentNames } from './consent-names.svelte'
  import { consentWords } from './consent-words'
  import { blocksMissingAt, declineBlocks } from './missing-blocks'
  import type { Patient } from './patient.svelte'
  import type { Person } from './person.svelte'
  import Unlock from './Unlock.svelte'

  const { person, patient }: { person: Person; patient: Patient } = $props()
  const told = consentWords.block
  // svelte-ignore state_referenced_locally
  const names = new ConsentNames(person).followVaults()
  let declined = $state.raw<string[]>()
  const offered = $derived(
    blocksMissingAt(patient, person)
      .filter((one) => declined && !declined.includes(hex(one.permission.consent)))
      .map((one) => ({ ...one, reader: names.blocked(one.patient, one.permission) })),
  )

  async function accept() {
    for (const { reader, permission } of offered) if (reader) await signBlock(patient, reader, [], permission.toMs)
    if (offered.every((one) => one.reader)) location.hash = 'may'
  }

  onMount(async () => void (declined = (await kept(`declinedBlocks/${patient.id}`)) ?? []))
</script>

{#if offered.length}
  <div class="note warning">
    <p>
      <strong>
        {told.missing(patient.house.name, shown.list(offered.map((one) => one.reader?.name ?? words.may.unknown)))}
      </strong>
    </p>
    <p>{offered.some((one) => one.reader?.kind === 'organisation') ? told.everybody : ''} {told.linkable}</p>
    {#if offered.some((one) => one.reader)}
      <Unlock action={told.repeat} isFolded use={accept} />
    {:else}
      <a href="#block">{told.title}</a>
    {/if}
    <p class="actions">
      <button onclick={async () => (declined = await declineBlocks(patient, offered))}>{told.decline}</button>
    </p>
  </div>
{/if}
