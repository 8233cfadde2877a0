<!-- Puts a wallet on this device, under a passkey or a password, and then uses it. If there is one already, it is unlocked. -->
<script lang="ts">
  import { random } from '../core/bytes'
  import { NoPasskey } from '../core/errors'
  import { type Wallet, walletOf } from '../core/keyring'
  import { sealWallet } from '../core/wallet-file'
  import { type Kept, keepAll, kept } from '../keep'
  import Form from '../parts/Form.svelte'
  import { type Passkey, hasBuiltInPasskey, makePasskey, mayHavePasskey, passkeyEntries } from '../passkey'
  import { words } from '../words'
  import Unlock from './Unlock.svelte'

  interface Props {
    action: string
    use: (wallet: Wallet, passphrase: string) => unknown
    /** The wallet to store, instead of a new one. */
    wallet?: Wallet
    /** Stored in one transaction with the wallet. */
    alongside?: Partial<Kept>
  }
  const { action, use, wallet: given, alongside = { backupDue: true, wayBackDue: true } }: Props = $props()
  const fresh = walletOf(random(32))
  const told = words.start

  let usesPasskey = $state(false)
  let hasFailed = $state(false)
  let password = $state('')
  /** There is no backup yet, so an unseen typing mistake would lock her out. */
  let showsPassword = $state(false)
  /** Set once the wallet is stored, so that trying again does not make a second one. */
  let passphrase = $state<string>()

  async function look() {
    const isOffered = await mayHavePasskey()
    usesPasskey = isOffered && (await hasBuiltInPasskey())
    return { isOffered, hasWallet: !given && Boolean(await kept('wallet')) }
  }
  const looking = look()

  async function chooseSecret(): Promise<[Passkey | undefined, string] | null> {
    try {
      return usesPasskey ? await makePasskey() : [undefined, password]
    } catch (error) {
      if (!(error instanceof NoPasskey)) throw error
      hasFailed = true
      usesPasskey = false
      return null
    }
  }

  async function work() {
    const wallet = given ?? fresh
    if (passphrase === undefined) {
      const chosen = await chooseSecret()
      if (!chosen) return
      const sealed = await sealWallet(wallet, chosen[1], chosen[0] ? 'passkey' : 'password')
      if (await kept('wallet')) return location.reload() // Another tab was faster, and its keys may be in use.
      await keepAll({ ...alongside, wallet: sealed, ...(chosen[0] ? passkeyEntries(chosen[0], chosen[1]) : { passkeyDeclined: true }) })
      void navigator.storage?.persist()
      passphrase = chosen[1]
    }
    await use(wallet, passphrase)
  }
</script>

{#await looking then { isOffered, hasWallet }}
  {#if hasWallet}
    <Unlock {action} {use} />
  {:else}
    <Form {action} {work}>
      {#if usesPasskey}
        <p class="note">{told.passkeyWhy}</p>
      {:else}
        {#if hasFailed}<p class="note warning" role="alert">{told.noPasskey}</p>{/if}
        <h2>{told.choose}</h2>
        <p>{told.chooseWhy}</p>
        <label class="field">
          {told.password}
          <input type={showsPassword ? 'text' : 'password'} autocomplete="new-password" autocapitalize="none" autocorrect="off" spellcheck="false" required minlength="10" readonly={passphrase !== undefined} bind:value={password} />
        </label>
        <label><input type="checkbox" bind:checked={showsPassword} /> {told.showPassword}</label>
      {/if}
    </Form>
    {#if isOffered && passphrase === undefined}
      <p class="actions"><button onclick={() => (usesPasskey = !usesPasskey)}>{usesPasskey ? told.instead : told.passkey}</button></p>
    {/if}
  {/if}
{/await}
