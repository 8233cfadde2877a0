<!-- In an entry's dialog: ask the hospital's privacy officer to have this record corrected. -->
<script lang="ts">
  import { type Entry } from '../../clinical/entries'
  import { random } from '../../core/bytes'
  import { Explained } from '../../core/errors'
  import { MESSAGE_CHARACTERS_MAX } from '../../core/privacy'
  import { requestCorrection } from '../../core/rights'
  import Form from '../../parts/Form.svelte'
  import { type Sender, disputed, sendTo } from './sending'
  import { rightsWords } from './words'

  /** `actingFor` is the patient's name, if a carer asks. */
  const { sender, entry, actingFor }: { sender: Sender; entry: Entry; actingFor?: string } = $props()
  const sentences = rightsWords.correction
  let text = $state('')
  let isSent = $state(false)
  /** A second attempt with the same words keeps its id, in case the first one arrived after all. */
  let attempt: { id: Uint8Array; text: string } | undefined

  async function send() {
    if (!text.trim()) throw new Explained(rightsWords.empty)
    if (attempt?.text !== text.trim()) attempt = { id: random(16), text: text.trim() }
    const request = { ...attempt, record: disputed(entry) }
    await sendTo(sender, (vault, recipient) => requestCorrection(vault, recipient, request), sentences.full)
    isSent = true
  }
</script>

<details>
  <summary>{sentences.ask}</summary>
  {#if !isSent}
    <Form action={sentences.send} work={send}>
      <p>{sentences.lead(sender.hospital.name)} {actingFor && rightsWords.proxy.shared(actingFor)}</p>
      <label class="field">
        {sentences.text}
        <textarea required rows="3" dir="auto" maxlength={MESSAGE_CHARACTERS_MAX} bind:value={text}></textarea>
      </label>
    </Form>
  {/if}
  <p role="status" class={{ 'note success': isSent }}>{isSent ? sentences.sent : ''}</p>
</details>
