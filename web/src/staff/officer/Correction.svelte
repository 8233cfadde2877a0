<!-- A patient's request to correct a record, or to delete one on the FHIR server. -->
<script lang="ts">
  import { MESSAGE_CHARACTERS_MAX } from '../../core/privacy'
  import { dueMsOf } from '../../core/rights'
  import { type CorrectionAnswer } from '../../core/wire/rights'
  import Choice from '../../parts/Choice.svelte'
  import { rightsWords } from '../../patient/rights/words'
  import { shown, words } from '../../words'
  import Job from '../Job.svelte'
  import { post } from '../server'
  import { told } from '../words'
  import { type QueuedCorrection, patientOf } from './calls'
  import Due from './Due.svelte'

  const { account, correction, isDeletion }: { account: string; isDeletion: boolean; correction: QueuedCorrection } =
    $props()
  const { pid, id, answer } = $derived(correction)
  const sentences = rightsWords.officer
  const verdicts = $derived({ ...sentences.verdicts, ...(isDeletion && { corrected: rightsWords.deletion.deleted }) })
  let verdict = $state<CorrectionAnswer['verdict']>()
  let text = $state('')
  let isSent = $state(false)

  async function send() {
    await post('correction-answer', { account, pid, id, verdict, text })
    isSent = true
  }
</script>

<li>
  <h2>
    {isDeletion
      ? told.deletions.requested(words.count(1), shown.day(correction.timeMs))
      : sentences.requested(shown.moment(correction.timeMs))}
  </h2>
  <p class="note"><q dir="auto">{correction.text}</q></p>
  {#if correction.proxy}<p class="note warning">{sentences.byProxy(correction.proxy)}</p>{/if}
  <div class="grid">
    <div>
      <dl class="facts">
        <dt>{told.fields.patient}</dt>
        <dd><strong>{patientOf(correction.patient, correction.patientName, correction.birthDate)}</strong></dd>
        <dt>{sentences.record}</dt>
        <dd>{correction.record}</dd>
        <dt>{sentences.title}</dt>
        <dd dir="auto">{correction.title}</dd>
      </dl>
      {#if !answer && !isSent}
        <Due ms={dueMsOf(correction.timeMs)} nowMs={Date.now()} />
        <p class="soft small">{(isDeletion ? rightsWords.deletion : sentences).how}</p>
      {/if}
    </div>
    <div>
      {#if answer}
        <p>
          <span class="badge">{verdicts[answer.verdict]}</span>
          {answer.officer}, {shown.moment(answer.timeMs)}
        </p>
        <p><q dir="auto">{answer.text}</q></p>
      {:else if isSent}
        <p class="note success" role="status">{told.complaints.sent}</p>
      {:else}
        <Job action={told.complaints.send} work={send}>
          <Choice question={sentences.verdict} answers={verdicts} bind:chosen={verdict} />
          <label class="field">
            {told.complaints.answer}
            <textarea required rows="3" maxlength={MESSAGE_CHARACTERS_MAX} bind:value={text}></textarea>
          </label>
        </Job>
      {/if}
    </div>
  </div>
</li>

<style>
  q,
  dd {
    white-space: pre-wrap;
    overflow-wrap: anywhere;
  }
  dl {
    margin-bottom: 0.75rem;
  }
</style>
