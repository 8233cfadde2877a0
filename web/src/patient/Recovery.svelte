<!-- A recovery through guardians, on the new phone. It moves on by itself as their answers are opened and time passes. -->
<script lang="ts">
  import { onMount } from 'svelte'
  import { WrongLink } from '../core/errors'
  import { wordOf } from '../core/guardians'
  import { type NewKeys, readMessage, spokenCode, writeMessage } from '../core/links'
  import { isPaper, readPaper, writePaper } from '../core/papers'
  import { saveAs } from '../files'
  import { forgetAll, kept } from '../keep'
  import { type Ledger } from '../ledger'
  import Form from '../parts/Form.svelte'
  import Progress from '../parts/Progress.svelte'
  import { repeat } from '../parts/repeat'
  import { Task } from '../parts/task.svelte'
  import Title from '../parts/Title.svelte'
  import Trouble from '../parts/Trouble.svelte'
  import { shown, words } from '../words'
  import { consentWords } from './consent-words'
  import OtherWays from './OtherWays.svelte'
  import { type Recovering, type Stage, addAnswer, advance, finish } from './recovering'
  import ShareLink from './ShareLink.svelte'
  import Unlock from './Unlock.svelte'

  /** `offered` is missing in a recovery that an earlier release began. */
  const { ledger, offered, link, next }: { ledger: Ledger; offered?: NewKeys; link: string; next: () => void } = $props()
  const told = words.lost
  const { chain } = $derived(ledger)
  const opening = new Task()
  let recovering = $state.raw<Recovering>()
  let stage = $state.raw<Stage>()
  let trouble = $state.raw<unknown>(null)
  const hasEnough = $derived(recovering !== undefined && recovering.approvals.length >= recovering.needed)
  const step = $derived(stage === 'done' ? 3 : hasEnough ? 2 : 1)
  const marked = (at: number) => ({ 'aria-current': at === step ? ('step' as const) : undefined })
  const done = (at: number) => (at < step ? ` (${told.done})` : '')

  async function openLink() {
    const message = readMessage(chain, link)
    if (message.kind !== 'approve') throw new WrongLink('no answer of a guardian')
    recovering = await addAnswer(chain, message).catch(() => Promise.reject(new WrongLink('the answer to another request')))
  }

  async function take(text: string) {
    const isCard = isPaper('guardian-card', text)
    recovering = await addAnswer(chain, isCard ? { card: readPaper('guardian-card', chain, text) } : { approval: readPaper('guardian-approval', chain, text) })
  }

  /** Links open in new tabs, so the answers are read from the store each time, and one tab at a time acts on them. */
  const proceed = () => navigator.locks.request('recovery', async () => {
    recovering = await kept('recovering')
    if (!recovering && !(await kept('offered'))) return next()
    if (typeof stage === 'string') return
    if (recovering && hasEnough) stage = await advance(ledger, recovering)
    else if (ledger.nowMs() > (offered?.notAfterMs ?? recovering!.request.not_after_ms)) stage = 'stopped'
    trouble = null
  })

  onMount(() => {
    const opened = link && opening.run(openLink)
    return repeat(3000, () => Promise.resolve(opened).then(proceed).catch((error) => (trouble = error)))
  })
</script>

<Title text={words.start.ways.lost} lead={step < 3 ? told.stolen : ''} />
<Progress task={opening} />
{#if trouble}<Trouble error={trouble} />{/if}
{#if stage === 'stopped'}
  <p class="note alarm" role="alert">{told.stopped}</p>
  <Form action={consentWords.trust.restart} work={() => forgetAll().then(() => location.assign('./'))} />
{:else}
  <ol class="cards steps">
    <li {...marked(1)}>
      <h2>{told.steps.ask}{done(1)}</h2>
      {#if recovering}<p role="status"><strong>{told.answers(recovering.approvals.length, recovering.needed)}</strong></p>{/if}
      {#if step === 1 && offered}
        <p>{told.send}</p>
        <ShareLink action={told.share} fragment={writeMessage(chain, { kind: 'ask', offered })} />
        <p class="sentence">{told.read}<br /><strong translate="no">{spokenCode(offered)}</strong></p>
      {/if}
    </li>
    <li {...marked(2)}>
      <h2>{told.steps.wait}{done(2)}</h2>
      {#if step === 2}<p role="status">{typeof stage === 'object' ? told.wait(shown.moment(stage.dueMs)) : words.working}</p>{/if}
    </li>
    <li {...marked(3)}>
      <h2>{told.steps.back}</h2>
      {#if step === 3}<Unlock action={words.start.go} use={(wallet, passphrase) => finish(ledger, recovering!, wallet, passphrase).then(() => next())} />{/if}
    </li>
  </ol>
  {#if step === 1}
    <OtherWays {take}>
      {#if recovering}
        {@const { request } = recovering}
        <button onclick={() => saveAs('request.json', writePaper('recovery-request', chain, request))}>{words.start.save}</button>
        {told.fileCode(wordOf(request))}
      {/if}
    </OtherWays>
  {/if}
{/if}
