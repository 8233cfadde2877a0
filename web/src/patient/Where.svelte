<!-- At which of a person's hospitals something is to apply. All are ticked at first. -->
<script lang="ts">
  import { words } from '../words'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'

  let { person, unticked = $bindable() }: { person: Person; unticked: readonly Patient[] } = $props()
  const toggle = (patient: Patient) => (unticked = unticked.includes(patient) ? unticked.filter((one) => one !== patient) : [...unticked, patient])
</script>

{#if person.hasSeveral}
  <fieldset>
    <legend>{words.allow.where}</legend>
    {#each person.patients as one (one.id)}
      <label><input type="checkbox" checked={!unticked.includes(one)} onchange={() => toggle(one)} /> {one.house.name}</label>
    {/each}
  </fieldset>
{/if}
