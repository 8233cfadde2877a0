<!-- Saves the wallet's file. What a passkey has sealed opens nowhere else, so that file gets a password. -->
<script lang="ts">
  import { NoPasskey } from '../core/errors'
  import { openWallet, sealWallet } from '../core/wallet-file'
  import { saveAs } from '../files'
  import { kept } from '../keep'
  import Form from '../parts/Form.svelte'
  import { passphraseOf } from '../passkey'
  import { words } from '../words'

  const { saved }: { saved?: () => void } = $props()
  let password = $state('')

  async function save() {
    const [file, passkey] = [(await kept('wallet'))!, await kept('passkey')]
    if (!passkey) return saveAs('wallet.key', file)
    const wallet = await openWallet(file, await passphraseOf(passkey))
    if (!wallet) throw new NoPasskey('it gave another secret')
    saveAs('wallet.key', await sealWallet(wallet, password))
    password = ''
  }
</script>

{#await kept('passkey') then passkey}
  <Form action={words.device.save} tone="plain" work={() => save().then(saved)}>
    {#if passkey}
      <label class="field">{words.start.filePassword} <input type="password" autocomplete="new-password" required minlength="10" bind:value={password} /></label>
    {/if}
  </Form>
{/await}
