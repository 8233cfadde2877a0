<script lang="ts">
  import { equal } from '../core/bytes'
  import { type Accepted, GUARDIANS_MAX, acceptedFor, invite, majorityOf } from '../core/guardians'
  import { type Wallet } from '../core/keyring'
  import { readPaper, writePaper } from '../core/papers'
  import { saveAs } from '../files'
  import { type Kept, keep, kept } from '../keep'
  import Choice from '../parts/Choice.svelte'
  import Form from '../parts/Form.svelte'
  import Pick from '../parts/Pick.svelte'
  import Title from '../parts/Title.svelte'
  import { DAY_MS, shown, words } from '../words'
  import { nameEverywhere, otherSelves } from './naming'
  import { type Patient } from './patient.svelte'
  import Unlock from './Unlock.svelte'

  const { patient }: { patient: Patient } = $props()
  const told = words.trust
  const { view, persona, id, ledger: { chain } } = $derived(patient)
  const held = $derived(view.guardianship)

  let accepted = $state.raw<Kept[`accepted/`]>([])
  let cards = $state.raw<Kept[`cards/`]>([])
  let answer = $state.raw<{ place: Accepted; elsewhere: Accepted[] }>()
  let others = $state.raw<Patient[]>([])
  let isEverywhere = $state(false)
  let name = $state('')
  const usualMs = $derived(Math.max(view.delayMinMs, 3 * DAY_MS))
  let delay = $derived(`${usualMs}`)

  $effect(() => {
    void kept(`accepted/${id}`).then((found) => (accepted = found ?? []))
    void kept(`cards/${id}`).then((found) => (cards = found ?? []))
    void otherSelves(patient).then((found) => (others = found))
  })

  const without = (place: Accepted) => accepted.filter((one) => !equal(one.place.guardian, place.guardian))
  const list = async (people: typeof accepted) => (accepted = await keep(`accepted/${id}`, people))

  const invited = $derived([patient, ...(isEverywhere ? others : [])].map((one) => one.persona))
  /** Where all of them have accepted. */
  const alsoAt = $derived(others.filter((self) => accepted.every((one) => one.elsewhere?.some((place) => equal(place.pid, self.persona.did)))))

  async function take(file: File) {
    const acceptance = readPaper('guardian-acceptance', chain, await file.text())
    const asked = others.filter((self) => acceptance.places.some((place) => equal(place.pid, self.persona.did)))
    answer = { place: acceptedFor(chain, persona, acceptance), elsewhere: asked.map((self) => acceptedFor(chain, self.persona, acceptance)) }
  }

  async function add() {
    await list([...without(answer!.place), { name, ...answer! }])
    answer = undefined
    name = ''
  }

  async function confirm(wallet: Wallet) {
    await nameEverywhere([patient, ...alsoAt], accepted, Number(delay), wallet).finally(async () => (cards = (await kept(`cards/${id}`)) ?? []))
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
{#if others.length}
  <label><input type="checkbox" bind:checked={isEverywhere} /> {told.alsoAt(shown.list(others.map((one) => one.house.name)))}</label>
{/if}
<p class="actions"><button onclick={() => saveAs('invitation.json', writePaper('guardian-invitation', chain, invite(invited)))}>{told.invite}</button></p>
{#if answer}
  <Form action={words.start.go} work={add}><label class="field">{told.whose} <input required bind:value={name} /></label></Form>
{:else if accepted.length < GUARDIANS_MAX}
  <Pick label={told.answer} {take} />
{/if}
<p class="actions">{#each accepted as one (one)}<button onclick={() => list(without(one.place))}>{told.remove(one.name)}</button>{/each}</p>
{#if accepted.length >= 2}
  <Choice question={told.delay} answers={Object.fromEntries([view.delayMinMs, usualMs].map((ms) => [`${ms}`, shown.span(ms)]))} bind:chosen={delay} />
  <p class="sentence">{shown.list(accepted.map((one) => one.name))}: {told.named(majorityOf(accepted.length), accepted.length)} {view.jointKey ? '' : told.closed}</p>
  {#if alsoAt.length}<p class="note">{told.alsoAt(shown.list(alsoAt.map((one) => one.house.name)))}</p>{/if}
  <Unlock action={told.confirm} use={confirm} />
{/if}
<p class="limits"><a href="#help">{words.help.title}</a></p>
