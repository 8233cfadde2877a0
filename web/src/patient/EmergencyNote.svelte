<!-- The patient's note for an emergency. It goes to each of her hospitals, or into a file for another one's desk. -->
<script lang="ts">
  import { hex, unhex, utf8 } from '../core/bytes'
  import { Explained } from '../core/errors'
  import { type Member, isHospital } from '../core/founding'
  import { sealSummary } from '../core/summary'
  import { askVault } from '../core/vault'
  import { decodeDone } from '../core/wire/privacy'
  import { encodeKeepEmergencyNote } from '../core/wire/requests'
  import { saveAs } from '../files'
  import { memberOf } from '../names'
  import Choice from '../parts/Choice.svelte'
  import Form from '../parts/Form.svelte'
  import { shown, words } from '../words'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'

  const { person, patient }: { person: Person; patient: Patient } = $props()
  const told = words.emergency
  const isOnline = $derived(person.patients.some(({ ledger, persona }) => ledger.hasVault(persona.organisation)))
  const hospitals = $derived(patient.view.members.filter((one) => isHospital(one) || one === patient.house))

  let note = $state('')
  let chosen = $derived(hex(patient.persona.organisation))
  let keptBy = $state.raw<string[]>([])

  function seal({ ledger, persona }: Patient, hospital: Member) {
    if (!note.trim()) throw new Explained(told.empty)
    return sealSummary(ledger.chain, persona, hospital, utf8(note), ledger.nowMs())
  }

  async function sendTo(at: Patient, capsule: Uint8Array) {
    await at.ledger.atVault(at.persona, (vault) =>
      askVault(vault, encodeKeepEmergencyNote({ pid: at.persona.did, capsule }), decodeDone),
    )
  }

  async function send() {
    const all = person.patients
    const capsules = await Promise.all(all.map((one) => seal(one, one.house)))
    const results = await Promise.allSettled(all.map((one, at) => sendTo(one, capsules[at]!)))
    const namesOf = (status: string) =>
      all.filter((_, at) => results[at]!.status === status).map((one) => one.house.name)
    keptBy = namesOf('fulfilled')
    if (keptBy.length < all.length) throw new Explained(told.notSent(shown.list(namesOf('rejected'))))
  }

  async function save() {
    saveAs('emergency.capsule', await seal(patient, memberOf(patient.view.members, unhex(chosen))!))
  }
</script>

{#snippet file()}
  <Form action={words.start.save} tone={isOnline ? 'plain' : undefined} work={save}>
    <Choice
      question={words.hospital}
      answers={Object.fromEntries(hospitals.map((one) => [hex(one.organisation), one.name]))}
      bind:chosen
    />
    <p>{told.fileWhy}</p>
  </Form>
{/snippet}

<h2>{told.note}</h2>
<p>{told.noteWhy}</p>
<label class="field">
  {told.content}
  <textarea bind:value={note} oninput={() => (keptBy = [])} rows="4" maxlength="20000" spellcheck="false"></textarea>
</label>
{#if isOnline}
  <Form action={told.send} work={send} />
  <p role="status" class={keptBy.length ? 'note success' : ''}>
    {keptBy.length ? told.sent(shown.list(keptBy)) : ''}
  </p>
  <details>
    <summary>{told.file}</summary>
    {@render file()}
  </details>
{:else}
  {@render file()}
{/if}
