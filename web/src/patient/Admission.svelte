<!-- A patient without a code shows her new key at the desk. The page moves on as soon as the desk has registered it. -->
<script lang="ts">
  import { onMount } from 'svelte'
  import { type Member } from '../core/founding'
  import { type Persona } from '../core/keyring'
  import { forget } from '../keep'
  import { type Ledger } from '../ledger'
  import { repeat } from '../parts/repeat'
  import Slip from '../parts/Slip.svelte'
  import Title from '../parts/Title.svelte'
  import Trouble from '../parts/Trouble.svelte'
  import { words } from '../words'
  import { provenOwner, registeredId } from './replacing'

  const { ledger, persona, house, next }: { ledger: Ledger; persona: Persona; house: Member; next: () => void } = $props()
  const told = words.start
  let trouble = $state.raw<unknown>(null)
  let isRetired = $state(false)

  // A new chain has no checkpoint to prove this by, and the desk would refuse a retired key anyway.
  onMount(() => void provenOwner(ledger, persona).then((owner) => (isRetired = Boolean(owner?.isRetired)), console.warn))

  async function look() {
    if (await registeredId(ledger, persona)) next()
    trouble = null
  }
  onMount(() => repeat(2000, () => look().catch((error) => (trouble = error))))
</script>

{#if isRetired}
  <Title text={house.name} lead={told.retired} />
{:else}
  <Title text={told.slip} lead={told.slipWhy(house.name)} />
  {#if trouble}<Trouble error={trouble} />{:else}<p class="note info" role="status">{told.waiting}</p>{/if}
  <Slip {ledger} {persona} {house} kind="patient" />
{/if}
<p class="actions"><button onclick={() => forget('house').then(next)}>{words.device.other}</button></p>
