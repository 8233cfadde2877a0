<!-- The last step after a lost phone. It stays on offer until it has worked. -->
<script lang="ts">
  import { type Wallet } from '../core/keyring'
  import { type Escrow } from '../core/papers'
  import { forget, keep, kept } from '../keep'
  import { words } from '../words'
  import { withEarlierKeys } from './earlier'
  import { type Patient } from './patient.svelte'
  import { reseal } from './resealing'
  import Unlock from './Unlock.svelte'

  const { patient }: { patient: Patient } = $props()
  let isDone = $state(false)

  async function fetchKeys(escrow: Escrow, wallet: Wallet, password: string) {
    await keep('wallet', await reseal(await withEarlierKeys(patient.ledger, patient.persona, wallet, escrow), password))
    await forget(`escrow/${patient.id}`)
    isDone = true
  }
</script>

{#await kept(`escrow/${patient.id}`) then escrow}
  {#if isDone}
    <p class="note" role="status">{words.lost.fetched}</p>
  {:else if escrow}
    <div class="note">
      <p>{words.records.closed}</p>
      <Unlock action={words.lost.fetch} use={(wallet, password) => fetchKeys(escrow, wallet, password)} />
    </div>
  {/if}
{/await}
