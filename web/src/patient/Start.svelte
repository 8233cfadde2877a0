<!-- Sets up this device with a new wallet, or as a further device for an existing one. No key is replaced here. -->
<script lang="ts">
  import { type Wallet } from '../core/keyring'
  import { keepAll, kept } from '../keep'
  import Title from '../parts/Title.svelte'
  import { words } from '../words'
  import Lazy from './Lazy.svelte'
  import Protect from './Protect.svelte'

  const { way, next }: { way: 'fresh' | 'words' | 'file'; next: (wallet?: Wallet) => void } = $props()
  const told = words.start
  let restored = $state.raw<Wallet>()

  async function restore(wallet: Wallet, file?: string) {
    if (!file) return void (restored = wallet)
    if (await kept('wallet')) return next() // Another tab was faster, and its keys may be in use.
    await keepAll({ wallet: file, passkey: undefined })
    void navigator.storage?.persist()
    next(wallet)
  }
</script>

{#if way === 'fresh' || restored}
  <Title text={told.protect} />
  <Protect action={told.go} wallet={restored} alongside={restored && {}} use={(wallet) => next(wallet)} />
{:else}
  <Lazy load={() => import('./ReadWallet.svelte')}>{#snippet children({ default: ReadWallet })}<ReadWallet from={way} use={restore} />{/snippet}</Lazy>
  <p class="note info">{told.further} <a href="#lost">{told.ways.lost}</a></p>
{/if}
