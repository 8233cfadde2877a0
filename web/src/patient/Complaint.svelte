<!-- "I don't recognise this" for one line of the log, and afterwards the privacy officer's answer. -->
<script lang="ts">
  import { hex } from '../core/bytes'
  import { type Line } from '../core/log'
  import { MESSAGE_CHARACTERS_MAX } from '../core/privacy'
  import Form from '../parts/Form.svelte'
  import { shown, words } from '../words'
  import { type Patient } from './patient.svelte'

  const { patient, line }: { patient: Patient; line: Line } = $props()
  const told = words.entry
  const complaint = $derived(patient.explanations.of(line)?.complaint)
  let message = $state('')
  let isOpen = $state(false)
</script>

<div aria-live={isOpen ? 'polite' : undefined}>
  {#if complaint}
    {@const { answer } = complaint}
    <div class="note info">
      <p>{told.reported(shown.day(complaint.timeMs))} {#if complaint.text}<q>{complaint.text}</q>{/if}</p>
      {#if answer}
        <p><strong>{words.looked.verdicts[answer.verdict]}</strong> {told.answered(answer.officer, shown.day(answer.timeMs))} <q>{answer.text}</q></p>
      {:else}
        <p>{told.reportWhy(patient.house.name)}</p>
      {/if}
    </div>
  {:else}
    <details bind:open={isOpen}>
      <summary>{told.report}</summary>
      {#if isOpen && patient.explanations.isAvailable}
        <Form action={told.send} work={() => patient.explanations.complain(line, message.trim())}>
          <p>{told.reportWhy(patient.house.name)}</p>
          <label class="field">{told.message} <textarea rows="3" maxlength={MESSAGE_CHARACTERS_MAX} bind:value={message}></textarea></label>
        </Form>
      {:else if isOpen}
        <p>{told.byHand(patient.house.name)} <code>{hex(line.pid ?? patient.view.pid)}/{line.number}</code></p>
      {/if}
    </details>
  {/if}
</div>

<style>
  q { white-space: pre-wrap; }
  .note p + p { margin-top: 0.5rem; }
</style>
