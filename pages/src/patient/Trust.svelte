<script lang="ts">
  import { equal } from '../core/bytes'
  import { type Accepted, GUARDIANS_MAX, acceptedFor, invite, keepBoxes, majorityOf, nameGuardians } from '../core/guardians'
  import { type Wallet } from '../core/keyring'
  import { readPaper, writePaper } from '../core/papers'
  import { saveAs } from '../files'
  import { type Kept, keep, kept } from '../keep'
  import Choice from '../parts/Choice.svelte'
  import Form from '../parts/Form.svelte'
  import Pick from '../parts/Pick.svelte'
  import Title from '../parts/Title.svelte'
  import { DAY_MS, shown, words } from '../words'
  import { type Patient } from './patient.svelte'
  import Unlock from './Unlock.svelte'

  const { patient }: { patient: Patient } = $props()
  const told = words.trust
  const { view, persona, id, ledger: { chain } } = $derived(patient)
  const held = $derived(view.guardianship)

  let accepted = $state.raw<Kept[`accepted/`]>([])
  let cards = $state.raw<Kept[`cards/`]>([])
  let answer = $state.raw<Accepted>()
  let name = $state('')
  const usualMs = $derived(Math.max(view.delayMinMs, 3 * DAY_MS))
  let delay = $derived(`${usualMs}`)

  $effect(() => {
    void kept(`accepted/${id}`).then((found) => (accepted = found ?? []))
    void kept(`cards/${id}`).then((found) => (cards = found ?? []))
  })

  const without = (place: Accepted) => accepted.filter((one) => !equal(one.place.guardian, place.guardian))
  const list = async (people: typeof accepted) => (accepted = await keep(`accepted/${id}`, people))

  async function add() {
    await list([...without(answer!), { name, place: answer! }])
    answer = undefined
    name = ''
  }

  /** The cards are kept before the ledger names them, and shown only while it does. */
  async function confirm(wallet: Wallet) {
    const escrow = view.jointKey && keepBoxes(chain, persona, wallet, view.jointKey)
    const named = nameGuardians(accepted.map((one) => one.place), Number(delay), escrow)
    cards = await keep(`cards/${id}`, [...cards, ...named.cards.map((card, at) => ({ name: accepted[at]!.name, card, terms: named.terms }))])
    await patient.sign(named.operation)
    await list([])
  }

  const current = $derived(cards.filter((one) => held && equal(one.terms, held.newest)))
</script>

<Title text={words.nav.trust} lead={held ? told.named(held.needed, held.count) : told.nobody} />
{#if held?.changesMs}<p class="note">{told.changes(shown.moment(held.changesMs))}</p>{/if}
{#if current.length}
  <p class="note">{told.cards}</p>
  <p class="actions">
    {#each current as one (one)}<button onclick={() => saveAs(`${one.name}.card`, writePaper('guardian-card', chain, one.card))}>{told.card(one.name)}</button>{/each}
  </p>
{/if}

<h2>{held ? told.others : told.choose}</h2>
<p>{told.how}</p>
<p class="actions"><button onclick={() => saveAs('invitation.json', writePaper('guardian-invitation', chain, invite(persona)))}>{told.invite}</button></p>
{#if answer}
  <Form action={words.start.go} work={add}><label class="field">{told.whose} <input required bind:value={name} /></label></Form>
{:else if accepted.length < GUARDIANS_MAX}
  <Pick label={told.answer} take={async (file) => (answer = acceptedFor(chain, persona, readPaper('guardian-acceptance', chain, await file.text())))} />
{/if}
<p class="actions">{#each accepted as one (one)}<button onclick={() => list(without(one.place))}>{told.remove(one.name)}</button>{/each}</p>
{#if accepted.length >= 2}
  <Choice question={told.delay} answers={Object.fromEntries([view.delayMinMs, usualMs].map((ms) => [`${ms}`, shown.span(ms)]))} bind:chosen={delay} />
  <p class="sentence">{shown.list(accepted.map((one) => one.name))}: {told.named(majorityOf(accepted.length), accepted.length)} {view.jointKey ? '' : told.closed}</p>
  <Unlock action={told.confirm} use={confirm} />
{/if}
<p class="limits"><a href="#help">{words.help.title}</a></p>
