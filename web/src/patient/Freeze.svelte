<!-- A guardian stops everything, or ends that. Each passes a link to the next, and the last one submits all approvals. -->
<script lang="ts">
  import { type Approval, type Card, approveFreeze, withFreeze } from '../core/guardians'
  import { type Wallet } from '../core/keyring'
  import { writeMessage } from '../core/links'
  import { writePaper } from '../core/papers'
  import { saveAs } from '../files'
  import { type Ledger } from '../ledger'
  import Choice from '../parts/Choice.svelte'
  import { DAY_MS, shown, words } from '../words'
  import { consentWords } from './consent-words'
  import { handIn } from './freezing'
  import { type Ward, cardInForce, guardianshipAt } from './guarding'
  import ShareLink from './ShareLink.svelte'
  import Unlock from './Unlock.svelte'

  /** `others`: what other guardians have signed, all about the same freeze. */
  const { ledger, ward, others }: { ledger: Ledger; ward: Ward; others: readonly Approval[] } = $props()
  const told = consentWords.freeze
  const SPANS_MS = [DAY_MS, 7 * DAY_MS, 28 * DAY_MS]
  const answers = { ...Object.fromEntries(SPANS_MS.map((ms) => [`${ms}`, shown.span(ms)])), end: told.end }
  const { name } = $derived(ward)
  const [first] = $derived(others)

  let chosen = $state(`${7 * DAY_MS}`)
  let outcome = $state('')
  let passed = $state.raw<Approval[]>()

  async function wish(card: Card, wallet: Wallet): Promise<Pick<Approval, 'kind' | 'until_ms'> | null> {
    if (first) return first
    if (chosen !== 'end') return { kind: 'freeze', until_ms: ledger.nowMs() + Number(chosen) }
    const untilMs = (await guardianshipAt(ledger, card.places[0]!, wallet))?.frozenMs ?? null
    return untilMs === null ? null : { kind: 'unfreeze', until_ms: untilMs }
  }

  async function sign(wallet: Wallet) {
    const card = await cardInForce(ledger, ward, wallet)
    const wished = await wish(card, wallet)
    if (!wished) return (outcome = told.ended(name))
    const own = approveFreeze(ledger.chain, card, wallet, wished)
    const all = [...others, own].reduce<Approval[]>((known, one) => withFreeze(ledger.chain, card, known, one), [])
    if (all.length < card.threshold) {
      passed = all
      return (outcome = `${words.lost.answers(all.length, card.threshold)}. ${told.pass}`)
    }
    await handIn(ledger, card, all)
    outcome = own.kind === 'freeze' ? told.stopped(name) : told.ended(name)
  }
</script>

<h2>{told.title(name)}</h2>
{#if outcome}
  <p class="sentence" role="status">{outcome}</p>
  {#if passed}
    <ShareLink action={words.lost.share} fragment={writeMessage(ledger.chain, { kind: 'freeze', approvals: passed })} />
    <p class="actions"><button class="quiet" onclick={() => saveAs('stop.json', writePaper('guardian-approval', ledger.chain, passed!.at(-1)!))}>{words.start.save}</button></p>
  {/if}
{:else}
  <p>{told.effect}</p>
  {#if first}
    <p class="sentence">
      {first.kind === 'freeze' ? told.asked(name, shown.moment(first.until_ms)) : told.askedEnd(name)}
    </p>
  {:else}
    <Choice question={words.allow.long} {answers} bind:chosen />
  {/if}
  <Unlock action={told.agree} use={sign} />
{/if}
