<!-- Reads a wallet from its 24 words or from its key file. -->
<script lang="ts">
  import { Explained } from '../core/errors'
  import { type Wallet, walletOf } from '../core/keyring'
  import { PhraseError, secretOf } from '../core/phrase'
  import { readWallet } from '../core/wallet-file'
  import Form from '../parts/Form.svelte'
  import Pick from '../parts/Pick.svelte'
  import Title from '../parts/Title.svelte'
  import { words } from '../words'
  import Unlock from './Unlock.svelte'

  const { from, use }: { from: 'words' | 'file'; use: (wallet: Wallet, file?: string) => unknown } = $props()
  const told = words.start
  let phrase = $state('')
  let file = $state('')

  function typed(): Wallet {
    try {
      return walletOf(secretOf(phrase.replace(/[\d.,;)]+/g, ' '))) // People copy the numbers from their paper too.
    } catch (error) {
      throw new Explained(error instanceof PhraseError && error.place ? told.wrongWord(error.place) : told.wrong)
    }
  }

  async function take(chosen: File) {
    const text = await chosen.text()
    readWallet(text)
    file = text
  }
</script>

<Title text={told.ways[from]} />
{#if from === 'words'}
  <Form action={told.go} work={() => use(typed())}>
    <label class="field">{told.type} <textarea bind:value={phrase} rows="5" autocomplete="off" autocapitalize="none" spellcheck="false"></textarea></label>
  </Form>
{:else if file}
  <Unlock action={told.go} {file} use={(wallet) => use(wallet, file)} />
{:else}
  <Pick label={words.pick} {take} />
{/if}
