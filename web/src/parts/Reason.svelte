<!-- The reason of an emergency, shown only if the reader committed to it at the time. -->
<script lang="ts">
  import { type Bytes } from '../core/bytes'
  import { WrongFile } from '../core/errors'
  import { provenReason } from '../core/reasons'
  import { words } from '../words'
  import Pick from './Pick.svelte'
  import Progress from './Progress.svelte'
  import { Task } from './task.svelte'

  /** `ask` gets the proven reason from whoever keeps it; where nobody does, a file has it. */
  const { commitment, ask }: { commitment: Bytes; ask?: () => Promise<string | null> } = $props()
  const task = new Task()
  let proven = $state<string | null>(null)
  let hasAsked = $state(false)

  async function ontoggle({ currentTarget }: { currentTarget: HTMLDetailsElement }) {
    if (!currentTarget.open || !ask || proven !== null || task.isBusy) return
    await task.run(async () => (proven = (await ask()) ?? proven)) // A file may have proven it meanwhile.
    hasAsked = true
  }

  async function take(file: File) {
    const reason = provenReason(await file.text(), commitment)
    if (reason === null) throw new WrongFile('not the reason of this access')
    proven = reason
  }
</script>

<details {ontoggle}>
  <summary>{words.allow.why}</summary>
  {#if proven === null}
    <Progress {task} />
    <!-- Once offered, the field stays during further lookups: removing it would lose the chosen file's error. -->
    {#if !ask || hasAsked}<Pick label={words.looked.askReason} {take} />{/if}
  {:else}
    <p role="status">{words.looked.reason} <q>{proven}</q></p>
  {/if}
</details>
