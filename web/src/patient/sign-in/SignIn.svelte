<!-- Signs in with a passkey, in a browser that has lost its data or has never had any. -->
<script lang="ts">
  import { onMount } from 'svelte'
  import { type Ledger } from '../../ledger'
  import Progress from '../../parts/Progress.svelte'
  import { Task } from '../../parts/task.svelte'
  import Title from '../../parts/Title.svelte'
  import { words } from '../../words'
  import { consentWords } from '../consent-words'
  import { signIn } from './signing-in'

  const { ledger, next }: { ledger: Ledger; next: () => void } = $props()
  const task = new Task()
  const start = () => task.run(() => signIn(ledger).then(() => next()))

  onMount(() => void start())
</script>

<Title text={words.start.ways.passkey} lead={consentWords.signin.lead} />
<Progress {task} />
{#if task.trouble}<p class="actions"><button class="solid" onclick={start}>{words.errors.again}</button></p>{/if}
<p class="note info">{words.start.further} <a href="#lost">{words.start.ways.lost}</a></p>
