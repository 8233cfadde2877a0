<!-- The guardian's side. Whatever file the patient sends says what is to be done. -->
<script lang="ts">
  import { WrongFile } from '../core/errors'
  import { type Approval, type Card, type Request, accept, approve, isAbout, withFreeze, wordOf } from '../core/guardians'
  import { type Papers, isPaper, readPaper, writePaper } from '../core/papers'
  import { saveAs } from '../files'
  import { type Kept, keep, kept } from '../keep'
  import { type Ledger } from '../ledger'
  import Form from '../parts/Form.svelte'
  import Pick from '../parts/Pick.svelte'
  import Title from '../parts/Title.svelte'
  import { words } from '../words'
  import Freeze from './Freeze.svelte'
  import Unlock from './Unlock.svelte'

  const { ledger }: { ledger: Ledger } = $props()
  const told = words.help
  const { chain } = $derived(ledger)

  let guarded = $state.raw<Kept['guarded']>([])
  let sent = $state.raw<{ invitation?: Papers['guardian-invitation']; card?: Card; request?: Request; answer?: string }>({})
  let stopping = $state.raw<Kept['guarded'][number] & { others: Approval[] }>()
  let name = $state('')
  const { invitation, card, request, answer } = $derived(sent)
  const asker = $derived(request && guarded.find((one) => isAbout(one.card, request)))

  void kept('guarded').then((found) => (guarded = found ?? []))

  async function take(file: File) {
    const text = await file.text()
    sent = {}
    if (isPaper('guardian-approval', text)) return takeFreeze(readPaper('guardian-approval', chain, text))
    stopping = undefined
    if (isPaper('guardian-invitation', text)) sent = { invitation: readPaper('guardian-invitation', chain, text) }
    else if (isPaper('recovery-request', text)) sent = { request: readPaper('recovery-request', chain, text) }
    else {
      const read = readPaper('guardian-card', chain, text)
      if (read.places.some((place) => !place.guardian)) throw new WrongFile('a copy that is no guardian’s')
      sent = { card: read }
    }
  }

  function takeFreeze(approval: Approval) {
    const person = guarded.find((one) => isAbout(one.card, approval))
    if (!person) throw new WrongFile('about somebody whose card is not here')
    stopping = { ...person, others: withFreeze(chain, person.card, stopping?.others ?? [], approval) }
  }

  function beginFreeze(person: Kept['guarded'][number]) {
    sent = {}
    stopping = { ...person, others: [] }
  }

  async function keepCard() {
    guarded = await keep('guarded', [{ name, card: card! }, ...guarded])
    sent = {}
    name = ''
  }
</script>

<Title text={told.title} lead={told.lead} />
<Pick label={words.pick} {take} />
{#if stopping}
  {#key stopping}<Freeze {ledger} {...stopping} />{/key}
{:else if answer}
  <p class="sentence" role="status">{told.send}</p>
  <p class="actions"><button class="solid" onclick={() => saveAs('answer.json', answer)}>{words.start.save}</button></p>
{:else if invitation}
  <p class="sentence">{told.invited}</p>
  <Unlock action={told.accept} use={(wallet) => (sent = { answer: writePaper('guardian-acceptance', chain, accept(chain, invitation, wallet)) })} />
{:else if card}
  <Form action={words.start.go} work={keepCard}><label class="field">{words.trust.whose} <input required bind:value={name} /></label></Form>
{:else if request && asker}
  <p class="sentence">{told.call(asker.name)}<br /><strong>{wordOf(request)}</strong></p>
  <Unlock action={told.approve} use={(wallet) => (sent = { answer: writePaper('guardian-approval', chain, approve(chain, request, asker.card, wallet)) })} />
{:else if request}
  <p class="note" role="alert">{told.cardFirst}</p>
{/if}
<ul class="cards">
  {#each guarded as one (one)}
    <li class="actions">
      <button onclick={() => saveAs(`${one.name}.card`, writePaper('guardian-card', chain, one.card))}>{words.trust.card(one.name)}</button>
      <button onclick={() => beginFreeze(one)}>{words.freeze.title(one.name)}</button>
    </li>
  {/each}
</ul>
