<!-- Where a clinician's QR code leads. A carer first says whose records the permission is for. -->
<script lang="ts">
  import Title from '../../parts/Title.svelte'
  import { consentWords } from '../consent-words'
  import { type Patient } from '../patient.svelte'
  import { type Person } from '../person.svelte'
  import Visit from '../Visit.svelte'
  import { caredFor, placeFor } from './appointments'

  const { person, patient, link }: { person: Person; patient: Patient; link: string } = $props()
  const told = consentWords.carers
  let isOwn = $state(false)
</script>

{#await caredFor() then people}
  {#if isOwn || !people.length}
    <Visit {person} {patient} {link} />
  {:else}
    <Title text={told.whoIsPatient} />
    <p class="actions">
      <button onclick={() => (isOwn = true)}>{told.myself}</button>
      {#each people as one (one.id)}<a class="button" href="#{placeFor(one, 'allow', link)}">{one.name}</a>{/each}
    </p>
  {/if}
{/await}
