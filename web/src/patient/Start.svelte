<!-- A wallet comes onto this device: new, from its words or its file, or new in place of a lost one. -->
<script lang="ts">
  import { compare, hex, random } from '../core/bytes'
  import { type Card, ask } from '../core/guardians'
  import { type Wallet, walletOf } from '../core/keyring'
  import { readPaper } from '../core/papers'
  import { PhraseError, phraseOf, secretOf } from '../core/phrase'
  import { readWallet, sealWallet } from '../core/wallet-file'
  import { keepKey } from '../device'
  import { forget, keep, kept } from '../keep'
  import { type Ledger } from '../ledger'
  import Form from '../parts/Form.svelte'
  import Pick from '../parts/Pick.svelte'
  import Title from '../parts/Title.svelte'
  import { type Passkey, makePasskey, mayHavePasskey } from '../passkey'
  import { DAY_MS, type Way, words } from '../words'
  import Unlock from './Unlock.svelte'

  const { ledger, way, next }: { ledger: Ledger; way: Way; next: (wallet?: Wallet) => void } = $props()
  const told = words.start
  const fresh = random(32)

  let secret = $state.raw<Uint8Array>()
  let card = $state.raw<Card>()
  let file = $state('')
  let phrase = $state('')
  let password = $state('')
  let wrong = $state('')

  function typed() {
    try {
      secret = secretOf(phrase)
    } catch (error) {
      wrong = error instanceof PhraseError && error.place ? told.wrongWord(error.place) : told.wrong
    }
  }

  async function takeFile(chosen: File) {
    const text = await chosen.text()
    readWallet(text)
    file = text
  }

  async function sealWithPasskey() {
    const [passkey, passphrase] = await makePasskey(words.nav.records)
    await seal(passphrase, passkey)
  }

  async function seal(passphrase: string, passkey?: Passkey) {
    const ids = (card?.places ?? []).map(({ organisation, pid }) => [organisation, pid] as const).sort((a, b) => compare(a[0], b[0]))
    const wallet = { ...walletOf(secret!), ids }
    await settle(wallet, await sealWallet(wallet, passphrase), passkey)
  }

  async function settle(wallet: Wallet, sealed: string, passkey?: Passkey) {
    if (await kept('wallet')) return next() // another tab was faster, and its keys may be in use
    if (card) {
      for (const { organisation, escrow } of card.places) {
        const { account } = await keepKey(wallet.secret, organisation)
        if (escrow) await keep(`escrow/${hex(account)}`, escrow)
      }
      await keep('recovering', { request: ask(card, wallet, ledger.nowMs() + 7 * DAY_MS), needed: card.threshold, approvals: [], delayMs: card.delay_ms })
    } else await forget('recovering')
    await (passkey ? keep('passkey', passkey) : forget('passkey'))
    await keep('wallet', sealed)
    void navigator.storage?.persist()
    next(wallet)
  }
</script>

{#if secret}
  {#await mayHavePasskey() then isOffered}
    {#if isOffered}
      <Title text={told.protect} lead={told.passkeyWhy} />
      <Form action={told.passkey} work={sealWithPasskey} />
      <h2>{told.choose}</h2>
      <p>{told.chooseWhy}</p>
    {:else}
      <Title text={told.choose} lead={told.chooseWhy} />
    {/if}
    <Form action={told.go} work={() => seal(password)}>
      <label class="field">{told.password} <input type="password" autocomplete="new-password" required minlength="10" bind:value={password} /></label>
    </Form>
  {/await}
{:else if way === 'words'}
  <Title text={told.ways.words} />
  <Form action={told.go} work={typed}>
    <label class="field">{told.type} <textarea bind:value={phrase} rows="5" autocomplete="off" autocapitalize="none" spellcheck="false"></textarea></label>
    {#if wrong}<p class="wrong" role="alert">{wrong}</p>{/if}
  </Form>
{:else if way === 'file'}
  <Title text={told.ways.file} />
  {#if file}<Unlock action={told.go} {file} use={(wallet) => settle(wallet, file)} />{:else}<Pick label={words.pick} take={takeFile} />{/if}
{:else if way === 'lost' && !card}
  <Title text={told.ways.lost} lead={words.lost.lead} />
  <Pick label={words.pick} take={async (chosen) => (card = readPaper('guardian-card', ledger.chain, await chosen.text()))} />
{:else}
  <Title text={told.write} lead={told.why} />
  <ol class="words" lang="en" translate="no">{#each phraseOf(fresh).split(' ') as word, at (at)}<li>{word}</li>{/each}</ol>
  <p class="actions"><button class="solid" onclick={() => (secret = fresh)}>{told.written}</button></p>
{/if}
<nav class="limits"><a href="./{location.search}">{words.back}</a></nav>
