<!-- On the first screen: tells the patient if the upgrade to protocol version 4 has left something to sign again. -->
<script lang="ts">
  import { ConsentNames } from './consent-names.svelte'
  import Overview from './Overview.svelte'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'

  const { person, patient }: { person: Person; patient: Patient } = $props()
  // svelte-ignore state_referenced_locally
  const names = new ConsentNames(person)
</script>

<Overview {names} {patient} isReminder />
