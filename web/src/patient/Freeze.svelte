<!-- A guardian stops everything, or ends that. Each signs a file for the next; who completes the number hands them in. -->
<script lang="ts">
  import { type Approval, type Card, approveFreeze, withFreeze } from '../core/guardians'
  import { type Wallet } from '../core/keyring'
  import { writePaper } from '../core/papers'
  import { saveAs } from '../files'
  import { type Ledger } from '../ledger'
  import Choice from '../parts/Choice.svelte'
  import { DAY_MS, shown, words } from '../words'
  import { frozenUntil, handIn } from './freezing'
  import Unlock from './Unlock.svelte'

  /** `others`: what other guardians have signed, all about the same freeze. */
  const { ledger, name, card, others }: { ledger: Ledger; name: string; card: Card; others: readonly Approval[] } = $props()
  const told = words.freeze
  const SPANS_MS = [DAY_MS, 7 * DAY_MS, 28 * DAY_MS]
  const answers = { ...Object.fromEntries(SPANS_MS.map((ms) => [`${ms}`, shown.span(ms)])), end: told.end }
  const [first] = $derived(others)

  let chosen = $state(`${7 * DAY_MS}`)
  let outcome = $state('')
  let passed = $state('')

  async function wish(wallet: Wallet): Promise<Pick<Approval, 'kind' | 'until_ms'> | null> {
    if (first) return first
    if (chosen !== 'end') return { kind: 'freeze', until_ms: ledger.nowMs() + Number(chosen) }
    const untilMs = await frozenUntil(ledger, card.places[0]!, wallet)
    return untilMs === null ? null : { kind: 'unfreeze', until_ms: untilMs }
  }

  async function sign(wallet: Wallet) {
    const wished = await wish(wallet)
    if (!wished) return (outcome = told.ended(name))
    const own = approveFreeze(ledger.chain, card, wallet, wished)
    const all = withFreeze(ledger.chain, card, others, own)
    if (all.length < card.threshold) {
      passed = writePaper('guardian-approval', ledger.chain, own)
      return (outcome = `${words.lost.answers(all.length, card.threshold)}. ${told.pass}`)
    }
    await handIn(ledger, card, all)
    outcome = own.kind === 'freeze' ? told.stopped(name) : told.ended(name)
  }
</script>

<h2>{told.title(name)}</h2>
{#if outcome}
  <p class="sentence" role="status">{outcome}</p>
  {#if passed}<p class="actions"><button class="solid" onclick={() => saveAs('stop.json', passed)}>{words.start.save}</button></p>{/if}
{:else}
  <p>{told.effect}</p>
  {#if first}
    <p class="sentence">
      {first.kind === 'freeze' ? told.asked(name, shown.moment(first.until_ms)) : told.askedEnd(name)}
      {words.lost.answers(others.length, card.threshold)}
    </p>
  {:else}
    <Choice question={words.allow.long} {answers} bind:chosen />
  {/if}
  <Unlock action={told.agree} use={sign} />
{/if}
