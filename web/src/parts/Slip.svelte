<!-- A registration for the desk to scan or to take as a file. -->
<script lang="ts">
  import { type Member } from '../core/founding'
  import { type Persona } from '../core/keyring'
  import { slip } from '../core/operations'
  import { saveAs } from '../files'
  import { type Ledger } from '../ledger'
  import { words } from '../words'
  import Qr from './Qr.svelte'

  const { ledger, persona, house, kind }: { ledger: Ledger; persona: Persona; house: Member; kind: 'patient' | 'auditor' } = $props()
  /** Nodes take nothing that lasts over a day. */
  const LASTS_MS = 23 * 3_600_000
</script>

{#await slip(ledger.chain, persona, kind, ledger.nowMs() + LASTS_MS, house.account) then text}
  <Qr {text} label={words.start.code} />
  <p class="actions"><button onclick={() => saveAs('registration.txt', text + '\n')}>{words.start.save}</button></p>
{/await}
