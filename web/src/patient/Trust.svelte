<!-- A patient invites guardians by link, opens their answers, and names them. -->
<script lang="ts">
  import { onMount } from 'svelte'
  import { equal, hex } from '../core/bytes'
  import { Unavailable, WrongLink } from '../core/errors'
  import { GUARDIANS_MAX, majorityOf } from '../core/guardians'
  import { type Wallet } from '../core/keyring'
  import { NAME_LENGTH_MAX, readMessage, writeMessage } from '../core/links'
  import { readPaper, writePaper } from '../core/papers'
  import { saveAs } from '../files'
  import { forget, keep, kept } from '../keep'
  import Choice from '../parts/Choice.svelte'
  import Form from '../parts/Form.svelte'
  import Progress from '../parts/Progress.svelte'
  import { Task } from '../parts/task.svelte'
  import Title from '../parts/Title.svelte'
  import { DAY_MS, shown, words } from '../words'
  import At from './At.svelte'
  import { consentWords } from './consent-words'
  import { type Invitations, type Invitee, cardOf, namingsOf, placesOf, saltOf, withAnswer, withInvitee } from './naming'
  import OtherWays from './OtherWays.svelte'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'
  import ShareLink from './ShareLink.svelte'
  import Unlock from './Unlock.svelte'
  import Where from './Where.svelte'

  const { person, patient, link }: { person: Person; patient: Patient; link: string } = $props()
  const told = consentWords.trust
  const { view, ledger: { chain } } = $derived(patient)
  const usualMs = $derived(Math.max(view.delayMinMs, 3 * DAY_MS))
  const opening = new Task()

  let list = $state.raw<Invitations | null>()
  let unticked = $state.raw<readonly Patient[]>([])
  let name = $state('')

  const chosen = $derived(person.patients.filter((one) => !unticked.includes(one)))
  const accepted = $derived(list?.people.filter((one) => one.accepted) ?? [])
  const patientOf = (pid: Uint8Array) => person.patients.find((one) => equal(one.view.pid, pid))
  const isNamed = (self: Patient | undefined, terms: Uint8Array) => equal(self?.view.guardianship?.newest ?? new Uint8Array(), terms)
  const unsent = $derived(list && accepted.length >= 2 ? namingsOf(list).filter(({ pid, terms }) => !isNamed(patientOf(pid), terms)) : [])

  const load = async () => (list = (await kept('invitations')) ?? null)

  /** Answers open in new tabs, so each change starts from what is stored. */
  async function change(edit: (stored: Invitations) => Invitations) {
    const stored = await kept('invitations')
    if (!stored) throw new WrongLink('no invitation was sent from this browser')
    list = await keep('invitations', edit(stored))
  }

  onMount(() => void opening.run(async () => {
    await load()
    if (!link) return
    const message = readMessage(chain, link)
    if (message.kind !== 'accept') throw new WrongLink('no answer to an invitation')
    await change((stored) => withAnswer(chain, stored, message))
  }))

  async function begin(wallet: Wallet) {
    list = await keep('invitations', { sender: name.trim(), delayMs: usualMs, places: placesOf(chosen, wallet), people: [] })
    name = ''
  }

  async function invite() {
    const invited = name.trim()
    name = ''
    await change((stored) => withInvitee(stored, invited))
  }

  const remove = (gone: Invitee) => change((stored) => ({ ...stored, people: stored.people.filter((one) => !equal(saltOf(one), saltOf(gone))) }))

  async function confirm() {
    for (const { pid, operation } of unsent) {
      const self = patientOf(pid)
      if (!self) throw new Unavailable('one of the hospitals has not answered')
      await self.sign(operation)
    }
  }

  function saveInvitation({ places }: Invitee) {
    saveAs('invitation.json', writePaper('guardian-invitation', chain, { places: places.map(({ organisation, pid, salt }) => ({ organisation, pid, salt })) }))
  }
</script>

<svelte:window onfocus={load} />

<Title text={words.nav.trust} lead={told.lead} />
<Progress task={opening} />
{#each person.patients as one (one.id)}
  {@const held = one.view.guardianship}
  <p class="note" class:success={held} role="status">
    <At {person} patient={one} />
    {held ? told.named(held.needed, held.count) : told.nobody}
    {#if held?.changesMs}<strong>{told.changes(shown.moment(held.changesMs))}</strong>{/if}
  </p>
{/each}

{#if list === null}
  <h2>{view.guardianship ? told.others : told.choose}</h2>
  <Where {person} bind:unticked />
  {#if chosen.length}
    <Unlock action={words.start.go} use={begin}>
      <label class="field">{told.sender} <input required maxlength={NAME_LENGTH_MAX} autocomplete="given-name" bind:value={name} /></label>
    </Unlock>
  {/if}
{:else if list}
  <h2>{told.choose}</h2>
  <p>{told.how}</p>
  <ul class="cards">
    {#each list.people as one (hex(saltOf(one)))}
      <li>
        <div class="row">
          <h3>{one.name}</h3>
          <span class="badge" class:success={one.accepted}>{one.accepted ? told.accepted : told.unanswered}</span>
          <button class="quiet" onclick={() => remove(one)}>{told.remove(one.name)}</button>
        </div>
        {#if !one.accepted}<ShareLink action={told.send(one.name)} fragment={writeMessage(chain, { kind: 'invite', name: list.sender, places: one.places })} />{/if}
      </li>
    {/each}
  </ul>
  {#if view.guardianship && accepted.length < 2}<p class="note warning">{told.unchanged}</p>{/if}
  {#if unsent.length}
    <Choice
      question={told.delay}
      answers={Object.fromEntries([view.delayMinMs, usualMs].map((ms) => [`${ms}`, shown.span(ms)]))}
      bind:chosen={() => `${list!.delayMs}`, (ms) => change((stored) => ({ ...stored, delayMs: Number(ms) }))}
    />
    <p class="sentence">{shown.list(accepted.map((one) => one.name))}: {told.named(majorityOf(accepted.length), accepted.length)}</p>
    <Unlock action={told.confirm} use={confirm} />
  {/if}
  {#if list.people.length < GUARDIANS_MAX}
    <Form action={told.add} tone="plain" work={invite}><label class="field">{told.whom} <input required maxlength={NAME_LENGTH_MAX} autocomplete="off" bind:value={name} /></label></Form>
  {/if}
{/if}

<OtherWays take={(text) => change((stored) => withAnswer(chain, stored, readPaper('guardian-acceptance', chain, text)))}>
  {#each list?.people.filter((one) => !one.accepted) ?? [] as one (one)}<button onclick={() => saveInvitation(one)}>{told.invite}: {one.name}</button>{/each}
  {#each accepted.length >= 2 && !unsent.length ? accepted : [] as one, at (one)}
    <button onclick={() => saveAs(`${one.name}.card`, writePaper('guardian-card', chain, cardOf(list!, at)))}>{told.card(one.name)}</button>
  {/each}
  <!-- The cards of guardians who were named with an earlier release. -->
  {#await kept(`cards/${patient.id}`) then cards}
    {#each cards?.filter((one) => isNamed(patient, one.terms)) ?? [] as one (one)}
      <button onclick={() => saveAs(`${one.name}.card`, writePaper('guardian-card', chain, one.card))}>{told.card(one.name)}</button>
    {/each}
  {/await}
</OtherWays>
<p class="actions">
  <a class="button" href="#proxy">{words.proxy.title}</a>
  <a class="button" href="#care">{consentWords.carers.people}</a>
  <a class="button" href="#help">{words.links.help}</a>
  {#if list}<button onclick={() => forget('invitations').then(load)}>{told.restart}</button>{/if}
</p>

<style>
  .quiet { margin-left: auto; }
</style>
