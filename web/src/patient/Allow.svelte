<!-- Whom, what, why, for how long; then the sentence to agree to. -->
<script lang="ts">
  import { hex, unhex, utf8 } from '../core/bytes'
  import { type Consent, chance, grant } from '../core/operations'
  import { handCard } from '../core/vault'
  import { saveAs } from '../files'
  import { keep, kept } from '../keep'
  import { staffId } from '../names'
  import Choice from '../parts/Choice.svelte'
  import Form from '../parts/Form.svelte'
  import Title from '../parts/Title.svelte'
  import { DAY_MS, shown, words } from '../words'
  import { type Shelves, partOf } from './chart'
  import Kinds from './Kinds.svelte'
  import { type Patient } from './patient.svelte'
  import { who } from './sentences'

  const { patient }: { patient: Patient } = $props()
  const told = words.allow
  const DAYS = { day: 1, month: 30, year: 365 }
  const { TREAT, HRESCH, HPAYMT } = words.purposes
  const { plain, all } = words.extents
  const { view, ledger, persona } = $derived(patient)

  type Reader = Pick<Consent, 'reader' | 'kind'> & { name: string }
  const readers = $derived<Reader[]>([
    ...view.lines.filter((line) => view.names[staffId(line)]).map((line): Reader => ({ reader: line.person!, kind: 'person', name: who(view, line) })),
    { reader: utf8('physician'.padEnd(16, '\0')), kind: 'role', name: told.doctors },
    ...view.members.map((one): Reader => ({ reader: one.organisation, kind: 'organisation', name: told.house(one.name) })),
  ])
  const idOf = (one: Reader) => one.kind + hex(one.reader)

  let whom = $state<string>()
  let what = $state<'plain' | 'all' | 'kinds'>('plain')
  let picked = $state.raw<Shelves>({})
  let why = $state<'TREAT' | 'HRESCH' | 'HPAYMT'>('TREAT')
  let long = $state<keyof typeof DAYS>('day')
  let card = $state('')
  let isHanded = $state(false)

  const reader = $derived(readers.findLast((one) => idOf(one) === whom))
  const shelves = $derived(Object.values(picked))
  /** Empty while no kind is picked: to the ledger, no compartments mean all records. */
  const extent = $derived(what !== 'kinds' ? words.extents[what] : shelves.length ? partOf(shelves) : '')
  const toMs = $derived(ledger.nowMs() + DAYS[long] * DAY_MS)

  function scope(): Pick<Consent, 'compartments' | 'isPlain'> {
    if (what !== 'kinds') return { compartments: [], isPlain: what === 'plain' }
    const compartments = Object.keys(picked).map((handle) => ({ handle: unhex(handle), name: null }))
    return { compartments, isPlain: !shelves.some((one) => one.isSensitive) }
  }

  /** The card is kept first: a permission whose answer is lost must not stand without it. */
  async function agree() {
    const drawn = chance()
    const { name, ...meant } = reader!
    const made = grant(persona, { ...meant, ...scope(), purposes: [why], fromMs: view.provenMs, toMs }, drawn)
    await keep(`given/${patient.id}`, { ...(await kept(`given/${patient.id}`)), [hex(drawn.consentId)]: { whom: name, card: made.card } })
    await patient.sign(made.operation)
    // With the card of a role, the hospital would let every physician in.
    if (meant.kind !== 'role') isHanded = await hand(made.card)
    card = made.card
  }

  /** Where it fails, the file does the same. */
  const hand = (text: string) => ledger.atVault(persona, (vault) => handCard(vault, text)).then(() => true, () => false)
</script>

{#if card}
  <Title text={told.done} lead={isHanded ? told.handed(patient.house.name) : told.card} />
  <p class="actions"><button class:solid={!isHanded} onclick={() => saveAs('permission.json', card)}>{told.save}</button></p>
{:else}
  <Title text={told.title} />
  <Choice question={told.whom} answers={Object.fromEntries(readers.map((one) => [idOf(one), one.name]))} bind:chosen={whom} />
  <Choice question={told.what} answers={{ plain, all, kinds: told.kinds }} bind:chosen={what} />
  {#if what === 'kinds'}<Kinds {patient} pick={(some) => (picked = some)} />{/if}
  <Choice question={told.why} answers={{ TREAT, HRESCH, HPAYMT }} bind:chosen={why} />
  <Choice question={told.long} answers={told.spans} bind:chosen={long} />
  {#if reader && extent}
    <Form action={told.agree} work={agree}>
      <p class="sentence">{told.sentence(reader.name, extent, words.purposes[why], shown.moment(toMs))}</p>
    </Form>
  {:else}
    <p class="sentence">{told.answerAll}</p>
  {/if}
{/if}
