<script lang="ts">
  import { type Verdict } from '../../core/operations'
  import { MESSAGE_CHARACTERS_MAX } from '../../core/privacy'
  import Choice from '../../parts/Choice.svelte'
  import { shown } from '../../words'
  import Job from '../Job.svelte'
  import { post } from '../server'
  import { type Queued, VERDICTS, VERDICT_TONES } from './calls'
  import Case from './Case.svelte'
  import { told } from '../words'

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
  <h2>{told.complaints.reported(shown.moment(complaint.timeMs))}</h2>
  <p class="note">{#if complaint.text}<q>{complaint.text}</q>{:else}{told.complaints.noMessage}{/if}</p>
  <div class="grid">
    <Case {account} {pid} which={sequence} />
    <div class="answer">
      {#if answer}
        <p><span class="badge {VERDICT_TONES[answer.verdict]}">{VERDICTS[answer.verdict]}</span> {answer.officer}, {shown.moment(answer.timeMs)}</p>
        <p><q>{answer.text}</q></p>
      {:else if isSent}
        <p class="note success" role="status">{told.complaints.sent}</p>
      {:else}
        <Job action={told.complaints.send} {work}>
          <Choice question={told.complaints.verdict} answers={VERDICTS} bind:chosen={verdict} />
          <label class="field">{told.complaints.answer} <textarea required rows="3" maxlength={MESSAGE_CHARACTERS_MAX} bind:value={text}></textarea></label>
        </Job>
      {/if}
    </div>
  </div>
</li>

<style>
  q { white-space: pre-wrap; }
  .answer :global(fieldset) { margin-top: 0.4rem; }
</style>
