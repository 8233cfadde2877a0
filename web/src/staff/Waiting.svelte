<!-- What waits for a privacy officer who is signed in. -->
<script lang="ts">
  import { hex } from '../core/bytes'
  import { type Value } from '../core/codec'
  import { Code, Refused } from '../core/errors'
  import { type Persona } from '../core/keyring'
  import { type Ledger } from '../ledger'
  import Form from '../parts/Form.svelte'
  import Title from '../parts/Title.svelte'
  import Trouble from '../parts/Trouble.svelte'
  import { shown, words } from '../words'
  import Deletions from './Deletions.svelte'
  import { type Duties, fetchDuties } from './duties'
  import KeptReason from './KeptReason.svelte'
  import Reviews from './Reviews.svelte'
  import { ask } from './server'

  const { ledger, persona, screen }: { ledger: Ledger; persona: Persona; screen: string } = $props()
  let duties = $state.raw<Duties | null>(null)
  let trouble = $state.raw<unknown>(null)
  let signed = 0

  async function find() {
    try {
      const own = await ask<Record<string, string>>('names', { account: hex(persona.account) }).catch(() => ({}))
      duties = await fetchDuties(ledger, persona, signed, own)
      trouble = duties ? null : new Refused(Code.suspended)
    } catch (error) {
      trouble = error
    }
  }
  void find()

  async function sign(operation: Value) {
    signed = await ledger.submit(persona, operation)
    await find()
  }
</script>

<Title text={screen} />
{#if trouble}<Trouble error={trouble} again={find} />{/if}
{#if duties}
  <p class="lead">As of {shown.moment(duties.provenMs)}. {duties.isCut ? 'More may be waiting after these.' : ''}</p>
  <Form action={words.looked.renew} work={find} />
  <h2>The first due first</h2>
  {#if screen === 'Deletions'}
    <Deletions {duties} />
  {:else}
    <Reviews {duties} {sign}>
      {#snippet reason(review)}<KeptReason account={hex(persona.account)} {review} />{/snippet}
    </Reviews>
  {/if}
{:else if !trouble}
  <p role="status">{words.working}</p>
{/if}
