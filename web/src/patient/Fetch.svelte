<!-- Unlocks the wallet to open records: those that the hospitals serve, or those in a file from the desk. -->
<script lang="ts">
  import { equal } from '../core/bytes'
  import { WrongFile } from '../core/errors'
  import { type Wallet } from '../core/keyring'
  import { readCopy } from '../core/records'
  import Pick from '../parts/Pick.svelte'
  import { words } from '../words'
  import type { Filed } from './chart-access'
  import { type Patient } from './patient.svelte'
  import Unlock from './Unlock.svelte'

  const { patients, isOnline, isEager, use }: { patients: readonly Patient[]; isOnline: boolean; isEager?: boolean; use: (wallet: Wallet, filed?: Filed) => unknown } = $props()
  let filed = $state.raw<Filed>()

  async function take(file: File) {
    const { pid, batches } = readCopy(new Uint8Array(await file.arrayBuffer()))
    const patient = patients.find((one) => equal(one.persona.did, pid))
    if (!patient) throw new WrongFile('the records of somebody else')
    filed = { patient, copy: batches }
  }
</script>

{#if filed}
  <Unlock action={words.start.go} use={(wallet) => use(wallet, filed)} />
{:else}
  {#if isOnline}<Unlock action={words.records.fetch} {isEager} use={(wallet) => use(wallet)} />{/if}
  <p class={isOnline ? 'limits' : 'lead'}>{isOnline ? words.records.orFile : words.records.lead}</p>
  <Pick label={words.pick} bytesMax={2 ** 28} {take} />
{/if}
