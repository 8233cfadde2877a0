<!-- Delivers the list of records to delete, each time it is shown. If the vault cannot take it, the desk takes a file. -->
<script lang="ts" module>
  let queue: Promise<unknown> = Promise.resolve()
</script>

<script lang="ts">
  import { type Bytes, hex } from '../core/bytes'
  import { deliverLetter } from '../core/privacy'
  import { saveAs } from '../files'
  import { words } from '../words'
  import { type Patient } from './patient.svelte'

  const { patient, erasure, letter }: { patient: Patient; erasure: Bytes; letter: Bytes } = $props()
  const send = () => patient.ledger.atVault(patient.persona, (vault) => deliverLetter(vault, patient.view.pid, erasure, letter))
  const deliver = () => (queue = queue.then(send, send))
  let delivery = $state.raw(deliver())
</script>

{#await delivery}
  <p role="status">{words.working}</p>
{:then}
  <p>{words.entry.delivered}</p>
{:catch}
  <p>{words.records.letter}</p>
  <p class="actions">
    <button onclick={() => saveAs(`${hex(erasure)}.letter`, letter)}>{words.start.save}</button>
    {#if patient.explanations.isAvailable}<button onclick={() => (delivery = deliver())}>{words.errors.again}</button>{/if}
  </p>
{/await}
