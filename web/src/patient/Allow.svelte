<!-- A permission for an organisation, or for somebody in the access log. -->
<script lang="ts">
  import Choice from '../parts/Choice.svelte'
  import Title from '../parts/Title.svelte'
  import { words } from '../words'
  import Grant from './Grant.svelte'
  import { type Person } from './person.svelte'
  import { knownReaders, loadStaffNames } from './readers'

  const { person }: { person: Person } = $props()
  const told = words.allow
  const readers = $derived(knownReaders(person).filter((one) => one.isNamed && !one.isRepeat))
  let whom = $state<string>()

  $effect(() => void loadStaffNames(person))
</script>

<Grant {person} reader={readers.find((one) => one.id === whom)}>
  <Title text={told.title} lead={told.scan} />
  <Choice question={told.whom} answers={Object.fromEntries(readers.map((one) => [one.id, one.label]))} bind:chosen={whom} />
</Grant>
