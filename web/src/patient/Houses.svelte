<script lang="ts">
  import { hex, unhex } from '../core/bytes'
  import { type Member, isHospital } from '../core/founding'
  import { type Wallet } from '../core/keyring'
  import { keepKey } from '../device'
  import { keep, kept } from '../keep'
  import { type Ledger } from '../ledger'
  import Choice from '../parts/Choice.svelte'
  import Form from '../parts/Form.svelte'
  import Title from '../parts/Title.svelte'
  import { words } from '../words'
  import { keepKeys } from './person.svelte'
  import Unlock from './Unlock.svelte'

  const { ledger, houses, wallet, next }: { ledger: Ledger; houses: readonly Member[]; wallet: Wallet | undefined; next: () => void } = $props()
  const invitedBy = new URLSearchParams(location.search).get('at')
  let showsAll = $derived(!houses.some(isHospital) || houses.some((one) => one.name === invitedBy && !isHospital(one)))
  const listed = $derived(showsAll ? houses : houses.filter(isHospital))
  const answers = $derived(Object.fromEntries(listed.map((one) => [hex(one.organisation), one.name])))
  /** A hospital's invitation is the address with `?at=ITS NAME`. */
  let chosen = $derived(Object.keys(answers).find((id) => answers[id] === invitedBy))
  let isLocked = $state(false)

  async function enter(open: Wallet | undefined) {
    if (open) {
      await keepKey(open.secret, unhex(chosen!))
      await keepKeys(ledger, open)
    }
    isLocked = !(await kept(`key/${chosen}`))
    if (isLocked) return
    await keep('house', chosen!)
    next()
  }
</script>

{#if isLocked}
  <Title text={answers[chosen!]!} />
  <Unlock action={words.start.go} use={enter} />
{:else}
  <Title text={words.start.house} />
  <Form action={words.start.go} work={() => enter(wallet)}><Choice question={showsAll ? words.start.organisation : words.hospital} {answers} bind:chosen /></Form>
  {#if listed.length < houses.length}<p class="actions"><button class="quiet" onclick={() => (showsAll = true)}>{words.start.otherMembers}</button></p>{/if}
{/if}
