<!-- Gets the sealed records from the hospital's vault or from a file, and opens them. -->
<script lang="ts">
  import { type Wallet } from '../core/keyring'
  import { type CopiedBatch, readCopy } from '../core/records'
  import { fetchCopy } from '../core/vault'
  import Pick from '../parts/Pick.svelte'
  import { words } from '../words'
  import { type Chart, openChart } from './chart'
  import { type Patient } from './patient.svelte'
  import Unlock from './Unlock.svelte'

  const { patient, use }: { patient: Patient; use: (chart: Chart) => unknown } = $props()
  const { ledger, persona } = $derived(patient)
  const hasVault = $derived(ledger.hasVault(persona.organisation))
  let filed = $state.raw<CopiedBatch[]>()

  async function open(wallet: Wallet) {
    use(await openChart(patient, filed ?? (await ledger.atVault(persona, fetchCopy)), wallet))
  }

  async function take(file: File) {
    filed = readCopy(new Uint8Array(await file.arrayBuffer()), persona.did)
  }
</script>

{#if filed}
  <Unlock action={words.start.go} use={open} />
{:else}
  {#if hasVault}<Unlock action={words.records.fetch} use={open} />{/if}
  <p class={hasVault ? 'limits' : 'lead'}>{hasVault ? words.records.orFile : words.records.lead}</p>
  <Pick label={words.pick} bytesMax={2 ** 28} {take} />
{/if}
