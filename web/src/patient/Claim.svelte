<!-- A patient types the hospital's code, unlocks the wallet, and so takes over the record. -->
<script lang="ts">
  import { type Wallet } from '../core/keyring'
  import { type Ledger } from '../ledger'
  import Form from '../parts/Form.svelte'
  import Title from '../parts/Title.svelte'
  import { words } from '../words'
  import { type UsableCode, claimRecord, lookUp } from './claiming'
  import Unlock from './Unlock.svelte'

  const { ledger, next }: { ledger: Ledger; next: () => void } = $props()
  const told = words.claim
  let typed = $state('')
  let wrong = $state('')
  let usable = $state.raw<UsableCode>()

  async function check() {
    wrong = ''
    const found = await lookUp(ledger, typed)
    if (typeof found === 'string') wrong = found
    else usable = found
  }

  async function claim(wallet: Wallet, passphrase: string) {
    const refusal = await claimRecord(ledger, usable!, wallet, passphrase)
    if (refusal === null) return next()
    wrong = refusal
    usable = undefined
  }
</script>

<Title text={told.title} lead={told.lead} />
{#if usable}
  <Unlock action={told.action} use={claim} />
{:else}
  <Form action={words.start.go} work={check}>
    <label class="field">{told.code} <input bind:value={typed} required placeholder="XXXX-XXXX-XXXX-XXXX-XXXX-XXXX" autocomplete="off" autocapitalize="characters" spellcheck="false" translate="no" /></label>
    {#if wrong}<p class="wrong" role="alert">{wrong}</p>{/if}
  </Form>
{/if}

<style>
  /* The whole code must be visible on a narrow phone. */
  input { font-size: min(1em, 4.2vw); }
</style>
