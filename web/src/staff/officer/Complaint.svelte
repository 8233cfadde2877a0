<script lang="ts">
  import { type Verdict } from '../../core/operations'
  import { MESSAGE_CHARACTERS_MAX } from '../../core/privacy'
  import Choice from '../../parts/Choice.svelte'
  import { shown } from '../../words'
  import Job from '../Job.svelte'
  import { post } from '../server'
  import { type Queued, VERDICTS, VERDICT_TONES } from './calls'
  import Case from './Case.svelte'

  const { account, complaint }: { account: string; complaint: Queued } = $props()
  const { pid, sequence, answer } = $derived(complaint)
  let verdict = $state<Verdict>()
  let text = $state('')
  let isSent = $state(false)

  async function work() {
    await post('complaint-answer', { account, pid, sequence, verdict, text })
    isSent = true
  }
</script>

<li>
  <h2>Reported on {shown.moment(complaint.timeMs)}</h2>
  <p class="note">{#if complaint.text}<q>{complaint.text}</q>{:else}The patient left no message.{/if}</p>
  <div class="grid">
    <Case {account} {pid} which={sequence} />
    <div class="answer">
      {#if answer}
        <p><span class="badge {VERDICT_TONES[answer.verdict]}">{VERDICTS[answer.verdict]}</span> {answer.officer}, {shown.moment(answer.timeMs)}</p>
        <p><q>{answer.text}</q></p>
      {:else if isSent}
        <p class="note success" role="status">The patient can now read your answer.</p>
      {:else}
        <Job action="Send the answer" {work}>
          <Choice question="This access was" answers={VERDICTS} bind:chosen={verdict} />
          <label class="field">Answer to the patient <textarea required rows="3" maxlength={MESSAGE_CHARACTERS_MAX} bind:value={text}></textarea></label>
        </Job>
      {/if}
    </div>
  </div>
</li>

<style>
  q { white-space: pre-wrap; }
  .answer :global(fieldset) { margin-top: 0.4rem; }
</style>
