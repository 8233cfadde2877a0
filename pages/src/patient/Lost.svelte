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
  import { type Recovering, type Stage, advance } from './recovering'

  const { ledger, begun, next }: { ledger: Ledger; begun: Recovering; next: () => void } = $props()
  const told = words.lost
  let recovering = $derived(begun)
  let stage = $state.raw<Stage>()
  const { request, needed, approvals } = $derived(recovering)

  async function take(file: File) {
    const approval = readPaper('guardian-approval', ledger.chain, await file.text())
    recovering = await keep('recovering', { ...recovering, approvals: withApproval(ledger.chain, request, approvals, approval) })
  }

  async function work() {
    stage = await advance(ledger, recovering)
    if (stage !== 'done') return
    await keep('house', hex(request.places[0]!.organisation))
    await forget('recovering')
    next()
  }
</script>

<Title text={words.start.ways.lost} lead={told.answers(approvals.length, needed)} />
{#if approvals.length < needed}
  <p class="sentence">{told.send}<br /><strong>{wordOf(request)}</strong></p>
  <p class="actions"><button onclick={() => saveAs('request.json', writePaper('recovery-request', ledger.chain, request))}>{words.start.save}</button></p>
  <Pick label={words.trust.answer} {take} />
{:else}
  {#if stage === 'stopped'}<p class="note alarm" role="alert">{told.stopped}</p>{/if}
  {#if typeof stage === 'object'}<p class="sentence" role="status">{told.wait(shown.moment(stage.dueMs))}</p>{/if}
  <Form action={words.start.go} {work} />
{/if}
