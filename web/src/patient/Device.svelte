<script lang="ts">
  import { forget, forgetAll, kept } from '../keep'
  import Form from '../parts/Form.svelte'
  import Title from '../parts/Title.svelte'
  import { words } from '../words'
  import KeyFile from './KeyFile.svelte'
  import Notices from './Notices.svelte'
  import { type Patient } from './patient.svelte'

  const { patient, next }: { patient?: Patient; next: () => void } = $props()
  const told = words.device
</script>

<Title text={words.nav.device} lead={told.lead} />
{#await kept('wallet') then wallet}
  {#if wallet}
    <KeyFile />
    <p class="actions">
      <button onclick={() => forget('house').then(next)}>{told.other}</button>
    </p>
  {/if}
{/await}
{#if patient}<Notices {patient} />{/if}
<h2>{told.remove}</h2>
<Form action={told.remove} work={() => forgetAll().then(() => location.assign('./'))}>
  <label><input type="checkbox" required /> {told.sure}</label>
</Form>
