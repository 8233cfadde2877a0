<!-- Labels a row of a merged list with its hospital. -->
<script lang="ts">
  import { words } from '../words'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'

  const { person, patient }: { person: Person; patient: Patient } = $props()
</script>

{#if person.hasSeveral}<span class="badge info">{words.hospitals.at(patient.house.name)}</span>{/if}
