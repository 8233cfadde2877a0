<!-- The wallet's secret is opened for one piece of work, and is not kept. -->
<script lang="ts">
  import { type Wallet } from '../core/keyring'
  import { openWallet } from '../core/wallet-file'
  import { kept } from '../keep'
  import Form from '../parts/Form.svelte'
  import { words } from '../words'

  const { action, use, file }: { action: string; use: (wallet: Wallet, password: string) => unknown; file?: string } = $props()
  let password = $state('')
  let isWrong = $state(false)

  async function work() {
    const typed = password
    isWrong = false
    const wallet = await openWallet(file ?? (await kept('wallet'))!, typed)
    isWrong = wallet === null
    password = ''
    if (wallet) await use(wallet, typed)
  }
</script>

<Form {action} {work}>
  <label class="field">{words.start.password} <input type="password" autocomplete="current-password" required bind:value={password} /></label>
  {#if isWrong}<p class="wrong" role="alert">{words.start.wrongPassword}</p>{/if}
</Form>
