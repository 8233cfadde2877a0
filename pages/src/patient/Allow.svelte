<script lang="ts">
  import { hex, utf8 } from '../core/bytes'
  import { type Consent, chance, grant } from '../core/operations'
  import { saveAs } from '../files'
  import { keep, kept } from '../keep'
  import { staffId } from '../names'
  import Choice from '../parts/Choice.svelte'
  import Form from '../parts/Form.svelte'
  import Title from '../parts/Title.svelte'
  import { DAY_MS, shown, words } from '../words'
  import { type Patient } from './patient.svelte'
  import { who } from './sentences'

  const { patient }: { patient: Patient } = $props()
  const told = words.allow
  const DAYS = { day: 1, month: 30, year: 365 }
  const { TREAT, HRESCH, HPAYMT } = words.purposes
  const { plain, all } = words.extents
  const { view } = $derived(patient)

  type Reader = Pick<Consent, 'reader' | 'kind'> & { name: string }
  const readers = $derived<Reader[]>([
    ...view.lines.filter((line) => view.names[staffId(line)]).map((line): Reader => ({ reader: line.person!, kind: 'person', name: who(view, line) })),
    { reader: utf8('physician'.padEnd(16, '\0')), kind: 'role', name: told.doctors },
    ...view.members.map((one): Reader => ({ reader: one.organisation, kind: 'organisation', name: told.house(one.name) })),
  ])
  const idOf = (one: Reader) => one.kind + hex(one.reader)

  let whom = $state<string>()
  let what = $state<'plain' | 'all'>('plain')
  let why = $state<'TREAT' | 'HRESCH' | 'HPAYMT'>('TREAT')
  let long = $state<keyof typeof DAYS>('day')
  let card = $state('')

  const reader = $derived(readers.findLast((one) => idOf(one) === whom))
  const toMs = $derived(patient.ledger.nowMs() + DAYS[long] * DAY_MS)

  /** The card is kept first: a permission whose answer is lost must not stand without it. */
  async function agree() {
    const drawn = chance()
    const { name, ...meant } = reader!
    const made = grant(patient.persona, { ...meant, compartments: [], isPlain: what === 'plain', purposes: [why], fromMs: view.provenMs, toMs }, drawn)
    await keep(`given/${patient.id}`, { ...(await kept(`given/${patient.id}`)), [hex(drawn.consentId)]: { whom: name, card: made.card } })
    await patient.sign(made.operation)
    card = made.card
  }
</script>

{#if card}
  <Title text={told.done} lead={told.card} />
  <p class="actions"><button class="solid" onclick={() => saveAs('permission.json', card)}>{told.save}</button></p>
{:else}
  <Title text={told.title} />
  <Form action={told.agree} work={agree}>
    <Choice question={told.whom} answers={Object.fromEntries(readers.map((one) => [idOf(one), one.name]))} bind:chosen={whom} />
    <Choice question={told.what} answers={{ plain, all }} bind:chosen={what} />
    <Choice question={told.why} answers={{ TREAT, HRESCH, HPAYMT }} bind:chosen={why} />
    <Choice question={told.long} answers={told.spans} bind:chosen={long} />
    {#if reader}<p class="sentence">{told.sentence(reader.name, words.extents[what], words.purposes[why], shown.moment(toMs))}</p>{/if}
  </Form>
{/if}
