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

  function ontoggle({ currentTarget }: { currentTarget: HTMLDetailsElement }) {
    if (currentTarget.open && ask && proven === null) void task.run(async () => (proven = await ask()))
  }

  async function take(file: File) {
    proven = provenReason(await file.text(), commitment)
    if (proven === null) throw new WrongFile('not the reason of this access')
  }
</script>

<details {ontoggle}>
  <summary>{words.allow.why}</summary>
  {#if proven === null}
    <Progress {task} />
    {#if !task.isBusy}<Pick label={words.looked.askReason} {take} />{/if}
  {:else}
    <p role="status">{words.looked.reason} <q>{proven}</q></p>
  {/if}
</details>
