<!-- The guardian's side. The link or file that the patient sends says what is to be done. -->
<script lang="ts">
  import { onMount } from 'svelte'
  import { Explained, WrongFile, WrongLink } from '../core/errors'
  import { type Approval, type Card, type Request, accept, approve, isAbout, wordOf } from '../core/guardians'
  import { type Wallet } from '../core/keyring'
  import { type GuardianMessage, type InvitedPlace, type NewKeys, readMessage, requestFor, spokenCode, writeMessage } from '../core/links'
  import { type Papers, isPaper, readPaper, writePaper } from '../core/papers'
  import { saveAs } from '../files'
  import { type Ledger } from '../ledger'
  import Choice from '../parts/Choice.svelte'
  import Form from '../parts/Form.svelte'
  import Progress from '../parts/Progress.svelte'
  import { Task } from '../parts/task.svelte'
  import Title from '../parts/Title.svelte'
  import { words } from '../words'
  import { consentWords } from './consent-words'
  import Freeze from './Freeze.svelte'
  import { type Ward, cardInForce, keepCard, loadWards } from './guarding'
  import OtherPortals from './OtherPortals.svelte'
  import OtherWays from './OtherWays.svelte'
  import Protect from './Protect.svelte'
  import ShareLink from './ShareLink.svelte'
  import Unlock from './Unlock.svelte'

  type Step =
    | Extract<GuardianMessage, { kind: 'invite' | 'ask' }>
    | { kind: 'freeze'; ward: Ward; approvals: Approval[] }
    | { kind: 'answer'; name: string; message: GuardianMessage }
    | { kind: 'invitation file'; invitation: Papers['guardian-invitation'] }
    | { kind: 'card file'; card: Card }
    | { kind: 'request file'; ward: Ward; request: Request }
    | { kind: 'answer file'; text: string }

  const { ledger, link = '' }: { ledger: Ledger; link?: string } = $props()
  const told = consentWords.help
  const { chain } = $derived(ledger)
  const opening = new Task()

  let wards = $state.raw<Ward[]>([])
  let step = $state.raw<Step>()
  let chosen = $derived(wards.length === 1 ? '0' : undefined)
  let name = $state('')

  function wardOf(paper: Request | Approval): Ward {
    const ward = wards.find(({ cards }) => cards.some((card) => isAbout(card, paper)))
    if (!ward) throw new Explained(told.unknown)
    return ward
  }

  onMount(() => void opening.run(async () => {
    wards = await loadWards()
    if (!link) return
    const message = readMessage(chain, link)
    if (message.kind === 'accept' || message.kind === 'approve') throw new WrongLink('a link for the patient')
    if (message.kind === 'ask' && !wards.length) throw new Explained(told.unknown)
    if (message.kind === 'ask' && message.offered.notAfterMs < ledger.nowMs()) throw new Explained(words.lost.stopped)
    step = message.kind === 'freeze' ? { ...message, ward: wardOf(message.approvals[0]!) } : message
  }))

  function stepOfFile(text: string): Step {
    if (isPaper('guardian-invitation', text)) return { kind: 'invitation file', invitation: readPaper('guardian-invitation', chain, text) }
    if (isPaper('recovery-request', text)) {
      const request = readPaper('recovery-request', chain, text)
      return { kind: 'request file', ward: wardOf(request), request }
    }
    if (isPaper('guardian-approval', text)) {
      const approval = readPaper('guardian-approval', chain, text)
      const ward = wardOf(approval)
      const earlier = step?.kind === 'freeze' && step.ward === ward ? step.approvals : []
      return { kind: 'freeze', ward, approvals: [...earlier.filter((one) => one.kind === approval.kind && one.until_ms === approval.until_ms), approval] }
    }
    const card = readPaper('guardian-card', chain, text)
    if (card.places.some((place) => !place.guardian)) throw new WrongFile('a card without a guardian')
    return { kind: 'card file', card }
  }

  async function addCard(whose: string, card: Card, then?: Step) {
    await keepCard(whose, card)
    wards = await loadWards()
    step = then
  }

  /** The patient chooses the threshold and the delay later, so `cardInForce` reads them from the chain. */
  function acceptLink(sender: string, invited: InvitedPlace[], wallet: Wallet) {
    const { places } = accept(chain, { places: invited }, wallet)
    const card = { threshold: 0, guardians: 0, delay_ms: 0, places: invited.map((place, at) => ({ ...place, guardian: places[at]!.guardian })) }
    return addCard(sender, card, { kind: 'answer', name: sender, message: { kind: 'accept', places } })
  }

  async function approveLink(ward: Ward, offered: NewKeys, wallet: Wallet) {
    const card = await cardInForce(ledger, ward, wallet)
    step = { kind: 'answer', name: ward.name, message: { kind: 'approve', card, approval: approve(chain, requestFor(card, offered), card, wallet) } }
  }

  async function approveFile(ward: Ward, request: Request, wallet: Wallet) {
    step = { kind: 'answer file', text: writePaper('guardian-approval', chain, approve(chain, request, await cardInForce(ledger, ward, wallet), wallet)) }
  }
</script>

<Title text={words.links.help} lead={step || link ? '' : told.lead} />
<Progress task={opening} />
{#if opening.trouble instanceof Explained}<OtherPortals {ledger} />{/if}

{#if step?.kind === 'invite'}
  {@const { name: sender, places } = step}
  <p class="sentence">{told.invitedBy(sender)}</p>
  <p class="note info">{told.duty}</p>
  <Protect action={told.accept} use={(wallet) => acceptLink(sender, places, wallet)} />
{:else if step?.kind === 'ask'}
  {@const { offered } = step}
  {@const ward = wards[Number(chosen)]}
  {#if wards.length > 1}<Choice question={consentWords.trust.whose} answers={Object.fromEntries(wards.map((one, at) => [`${at}`, one.name]))} bind:chosen />{/if}
  {#if ward}
    <p class="lead">{told.asked(ward.name)}</p>
    <p class="sentence">{told.call(ward.name)}<br /><strong translate="no">{spokenCode(offered)}</strong></p>
    <Unlock action={told.approve} use={(wallet) => approveLink(ward, offered, wallet)} />
  {/if}
{:else if step?.kind === 'answer'}
  <p class="sentence" role="status">{told.sendBack(step.name)}</p>
  <ShareLink action={told.answer} fragment={writeMessage(chain, step.message)} />
{:else if step?.kind === 'freeze'}
  {#key step}<Freeze {ledger} ward={step.ward} others={step.approvals} />{/key}
{:else if step?.kind === 'invitation file'}
  {@const { invitation } = step}
  <p class="sentence">{told.invited}</p>
  <Protect action={told.accept} use={(wallet) => (step = { kind: 'answer file', text: writePaper('guardian-acceptance', chain, accept(chain, invitation, wallet)) })} />
{:else if step?.kind === 'card file'}
  {@const { card } = step}
  <Form action={words.start.go} work={() => addCard(name, card)}><label class="field">{consentWords.trust.whose} <input required bind:value={name} /></label></Form>
{:else if step?.kind === 'request file'}
  {@const { ward, request } = step}
  <p class="sentence">{told.call(ward.name)}<br /><strong translate="no">{wordOf(request)}</strong></p>
  <Unlock action={told.approve} use={(wallet) => approveFile(ward, request, wallet)} />
{:else if step?.kind === 'answer file'}
  {@const { text } = step}
  <p class="sentence" role="status">{told.send}</p>
  <p class="actions"><button class="solid" onclick={() => saveAs('answer.json', text)}>{words.start.save}</button></p>
{/if}

{#if wards.length && step?.kind !== 'freeze' && step?.kind !== 'invite'}
  <h2>{told.stolen}</h2>
  <p class="actions">
    {#each wards as ward (ward)}<button class="danger" onclick={() => (step = { kind: 'freeze', ward, approvals: [] })}>{consentWords.freeze.title(ward.name)}</button>{/each}
  </p>
{/if}
<OtherWays take={(text) => (step = stepOfFile(text))}>
  <!-- Only a card that came as a file states its terms. -->
  {#each wards.filter(({ cards }) => cards[0]!.threshold) as one (one)}
    <button onclick={() => saveAs(`${one.name}.card`, writePaper('guardian-card', chain, one.cards[0]!))}>{consentWords.trust.card(one.name)}</button>
  {/each}
</OtherWays>
