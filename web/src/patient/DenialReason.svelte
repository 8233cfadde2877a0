<!-- In the access log: the restriction that denied a request. -->
<script lang="ts">
  import { type Bytes } from '../core/bytes'
  import { ConsentNames } from './consent-names.svelte'
  import { consentWords } from './consent-words'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'

  const { person, patient, consent }: { person: Person; patient: Patient; consent: Bytes } = $props()
  // svelte-ignore state_referenced_locally
  const names = new ConsentNames(person)
</script>

<p>{consentWords.terms.reason(names.denial(patient, consent))}</p>
