<!-- The patient or her carer adds a note to her chart at one hospital. -->
<script lang="ts">
  import { hex, random } from '../../core/bytes'
  import { MESSAGE_CHARACTERS_MAX } from '../../core/privacy'
  import { Explained } from '../../core/errors'
  import { addNote } from '../../core/rights'
  import Choice from '../../parts/Choice.svelte'
  import Form from '../../parts/Form.svelte'
  import { language } from '../../words'
  import { type Sender, sendTo } from './sending'
  import { rightsWords } from './words'

  const { senders, actingFor, added }: { senders: readonly Sender[]; actingFor?: string; added: () => unknown } =
    $props()
  const sentences = $derived(
    actingFor === undefined
      ? rightsWords.note
      : { ...rightsWords.note, ...rightsWords.proxy, lead: rightsWords.proxy.lead(actingFor) },
  )
  const hospitals = $derived(Object.fromEntries(senders.map((one) => [hex(one.persona.did), one.hospital.name])))
  let chosen = $state<string>()
  let text = $state('')
  let isSensitive = $state(false)
  let storedAt = $state('')
  let id = random(16)

  async function send() {
    storedAt = ''
    if (!text.trim()) throw new Explained(rightsWords.empty)
    const sender = senders.find((one) => hex(one.persona.did) === chosen) ?? senders[0]!
    const note = { id, text: text.trim(), isSensitive, language }
    await sendTo(sender, (vault, recipient) => addNote(vault, recipient, note), sentences.full)
    id = random(16)
    text = ''
    storedAt = sender.hospital.name
    void added()
  }
</script>

<h2>{rightsWords.panels.note}</h2>
<Form action={sentences.send} work={send}>
  <p>{sentences.lead}</p>
  <p class="note warning small">{sentences.notUrgent}</p>
  {#if senders.length > 1}<Choice question={sentences.where} answers={hospitals} bind:chosen />{/if}
  <label class="field">
    {sentences.text}
    <textarea required rows="5" dir="auto" maxlength={MESSAGE_CHARACTERS_MAX} bind:value={text}></textarea>
  </label>
  <label><input type="checkbox" bind:checked={isSensitive} /> {sentences.sensitive}</label>
</Form>
<p role="status" class={{ 'note success': storedAt }}>{storedAt && sentences.stored(storedAt)}</p>
