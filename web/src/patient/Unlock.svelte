<!-- The wallet's secret is opened for one piece of work, and is not kept. -->
<script lang="ts">
  import { NoPasskey } from '../core/errors'
  import { type Wallet } from '../core/keyring'
  import { openWallet } from '../core/wallet-file'
  import { kept } from '../keep'
  import Form from '../parts/Form.svelte'
  import { type Passkey, passphraseOf } from '../passkey'
  import { words } from '../words'

  const { action, use, file }: { action: string; use: (wallet: Wallet, passphrase: string) => unknown; file?: string } = $props()
  let password = $state('')
  let isWrong = $state(false)

  async function work(passkey: Passkey | undefined) {
    const passphrase = passkey ? await passphraseOf(passkey) : password
    isWrong = false
    const wallet = await openWallet(file ?? (await kept('wallet'))!, passphrase)
    if (passkey && !wallet) throw new NoPasskey('it gave another secret')
    isWrong = wallet === null
    password = ''
    if (wallet) await use(wallet, passphrase)
  }
</script>

{#await file ? undefined : kept('passkey') then passkey}
  <Form {action} work={() => work(passkey)}>
    {#if !passkey}
      <label class="field">{words.start.password} <input type="password" autocomplete="current-password" required bind:value={password} /></label>
    {/if}
    {#if isWrong}<p class="wrong" role="alert">{words.start.wrongPassword}</p>{/if}
  </Form>
{/await}
