<!-- The wallet's secret is opened for one piece of work, and is not kept. -->
<script lang="ts">
  import { type Snippet } from 'svelte'
  import { NoPasskey } from '../core/errors'
  import { type Wallet } from '../core/keyring'
  import { openWallet } from '../core/wallet-file'
  import { kept } from '../keep'
  import Form from '../parts/Form.svelte'
  import { passphraseOf } from '../passkey'
  import { words } from '../words'

  interface Props {
    action: string
    use: (wallet: Wallet, passphrase: string) => unknown
    file?: string
    tone?: 'danger' | 'plain'
    /** Show the password field only after the first press, for screens with several such buttons. */
    isFolded?: boolean
    /** Ask for the passkey at once, because the tap that has led here has said what she wants. */
    isEager?: boolean
    children?: Snippet
  }
  const { action, use, file, tone, isFolded = false, isEager, children }: Props = $props()
  let isAsking = $derived(!isFolded)
  let password = $state('')
  let isWrong = $state(false)

  async function work() {
    const passkey = file ? undefined : await kept('passkey') // It may have been replaced since this form appeared.
    if (!passkey && !isAsking) return void (isAsking = true)
    const passphrase = passkey ? await passphraseOf(passkey) : password
    isWrong = false
    const wallet = await openWallet(file ?? (await kept('wallet'))!, passphrase)
    if (passkey && !wallet) throw new NoPasskey('it gave another secret')
    isWrong = wallet === null
    password = ''
    if (!wallet) return
    isAsking = !isFolded
    await use(wallet, passphrase)
  }
</script>

{#await file ? undefined : kept('passkey') then passkey}
  <Form {action} {tone} {work} isEager={isEager && Boolean(passkey)}>
    {@render children?.()}
    {#if !passkey && isAsking}
      <label class="field">
        {words.start.password}
        <input type="password" autocomplete="current-password" required bind:value={password} {@attach (input) => void (isFolded && input.focus())} />
      </label>
    {/if}
    {#if isWrong}<p class="wrong" role="alert">{words.start.wrongPassword}</p>{/if}
    {#if isWrong && !file}<p class="soft">{words.start.forgotten}</p>{/if}
  </Form>
{/await}
