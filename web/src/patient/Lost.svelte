<!-- The way back: all steps are shown, and the one that is next has its buttons. -->
<script lang="ts">
  import { hex } from '../core/bytes'
  import { withApproval, wordOf } from '../core/guardians'
  import { readPaper, writePaper } from '../core/papers'
  import { saveAs } from '../files'
  import { forget, keep } from '../keep'
  import { type Ledger } from '../ledger'
  import Form from '../parts/Form.svelte'
  import Pick from '../parts/Pick.svelte'
  import Title from '../parts/Title.svelte'
  import { shown, words } from '../words'
  import { type Recovering, advance } from './recovering'

  const { ledger, begun, next }: { ledger: Ledger; begun: Recovering; next: () => void } = $props()
  const told = words.lost
  let recovering = $derived(begun)
  let isStopped = $state(false)
  const { request, needed, approvals, delayMs, dueMs } = $derived(recovering)
  const step = $derived(approvals.length < needed ? 1 : dueMs ? 3 : 2)
  const marked = (at: number) => ({ 'aria-current': at === step ? ('step' as const) : undefined })
  const done = (at: number) => (at < step ? ` (${told.done})` : '')

  async function take(file: File) {
    const approval = readPaper('guardian-approval', ledger.chain, await file.text())
    recovering = await keep('recovering', { ...recovering, approvals: withApproval(ledger.chain, request, approvals, approval) })
  }

  async function work() {
    const stage = await advance(ledger, recovering)
    isStopped = stage === 'stopped'
    if (typeof stage === 'object') recovering = await keep('recovering', { ...recovering, ...stage })
    if (stage !== 'done') return
    await keep('house', hex(request.places[0]!.organisation))
    await forget('recovering')
    next()
  }
</script>

<Title text={words.start.ways.lost} lead={told.stolen} />
<ol class="cards steps">
  <li {...marked(1)}>
    <h2>{told.steps.ask}{done(1)}</h2>
    <p role="status">{told.answers(approvals.length, needed)}</p>
    {#if step === 1}
      <p class="sentence">{told.send}<br /><strong>{wordOf(request)}</strong></p>
      <p class="actions"><button onclick={() => saveAs('request.json', writePaper('recovery-request', ledger.chain, request))}>{words.start.save}</button></p>
      <Pick label={words.trust.answer} {take} />
    {/if}
  </li>
  <li {...marked(2)}>
    <h2>{told.steps.start}{done(2)}</h2>
    {#if step < 3}<p>{told.by(shown.moment(request.not_after_ms))}</p>{/if}
  </li>
  <li {...marked(3)}>
    <h2>{told.steps.wait}</h2>
    {#if dueMs && !isStopped}
      <p class="sentence" role="status">{told.wait(shown.moment(dueMs))}</p>
    {:else if delayMs && !isStopped}
      <p>{told.earliest(shown.moment(ledger.nowMs() + delayMs))}</p>
    {/if}
  </li>
  <li>
    <h2>{told.steps.back}</h2>
    <p>{told.afterwards}</p>
  </li>
</ol>
{#if isStopped}<p class="note alarm" role="alert">{told.stopped}</p>{/if}
{#if step > 1}<Form action={words.start.go} {work} />{/if}
