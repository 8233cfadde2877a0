<!-- "I lost my phone": a passkey, words, people or the desk. Each way ends by replacing the key. -->
<script lang="ts">
  import { type Member } from '../core/founding'
  import { type Wallet } from '../core/keyring'
  import { type Kept } from '../keep'
  import { type Ledger } from '../ledger'
  import Form from '../parts/Form.svelte'
  import Title from '../parts/Title.svelte'
  import { words } from '../words'
  import { consentWords } from './consent-words'
  import Protect from './Protect.svelte'
  import ReadWallet from './ReadWallet.svelte'
  import { offerKeys } from './recovering'
  import { replaceKeys, requireInUse, successorOf } from './replacing'
  import { fetchWallet } from './sign-in/signing-in'

  const { ledger, next }: { ledger: Ledger; next: () => void } = $props()
  const told = words.lost
  let way = $state<'words' | 'file' | 'people' | 'desk'>()
  let successor = $state.raw<{ wallet: Wallet; members: readonly Member[]; entries: Partial<Kept> }>()

  async function found(lost: Wallet, entries: Partial<Kept> = {}) {
    const members = await ledger.houses()
    await requireInUse(ledger, members, lost)
    successor = { wallet: successorOf(lost), members, entries }
  }

  async function findByPasskey() {
    const { wallet, entries, passkeyId } = await fetchWallet(ledger)
    await found(wallet, { ...entries, oldPasskey: passkeyId })
  }
</script>

{#if successor}
  <Title text={words.start.protect} lead={told.effect} />
  {#if successor.entries.oldPasskey}<p class="note warning">{consentWords.signin.synced}</p>{/if}
  <Protect
    action={told.lockOut}
    wallet={successor.wallet}
    alongside={{ ...successor.entries, backupDue: true, wayBackDue: true, replacing: successor.members }}
    use={(wallet, passphrase) => replaceKeys(ledger, wallet, passphrase).then(() => next())}
  />
{:else if way === 'words' || way === 'file'}
  <ReadWallet from={way} use={(wallet) => found(wallet)} />
{:else if way === 'people'}
  <Title text={words.start.protect} />
  <Protect action={words.start.go} use={(wallet) => offerKeys(ledger, wallet).then(() => next())} />
{:else if way === 'desk'}
  <Title text={told.desk} lead={told.deskHow} />
  <p class="actions"><a class="button solid" href="#claim">{words.start.ways.code}</a></p>
{:else}
  <Title text={words.start.ways.lost} lead={told.lead} />
  <ul class="cards">
    <li><Form action={consentWords.signin.use} work={findByPasskey} /><p>{consentWords.signin.useWhy}</p></li>
    <li>
      <p class="row">
        <button class="solid" onclick={() => (way = 'words')}>{words.start.ways.words}</button>
        <button onclick={() => (way = 'file')}>{words.start.ways.file}</button>
      </p>
      <p>{told.wordsWhy}</p>
    </li>
    <li><button class="solid" onclick={() => (way = 'people')}>{told.people}</button><p>{told.peopleWhy}</p></li>
    <li><button class="solid" onclick={() => (way = 'desk')}>{told.desk}</button><p>{told.deskWhy}</p></li>
  </ul>
{/if}

<style>
  li > :last-child { margin-top: 0.5rem; }
  li :global(form .actions) { margin-top: 0; }
</style>
