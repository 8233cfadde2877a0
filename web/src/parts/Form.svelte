<script lang="ts">
  import { type Snippet, onMount } from 'svelte'
  import Progress from './Progress.svelte'
  import { Task } from './task.svelte'

  /** `alternative` is shown beside the button, except while the work runs. With `isEager`, the first try needs no press. */
  const { action, work, tone, isEager, children, alternative }: { action: string; work: () => unknown; tone?: 'danger' | 'plain'; isEager?: boolean; children?: Snippet; alternative?: Snippet } = $props()
  const task = new Task()

  function onsubmit(event: Event) {
    event.preventDefault()
    void task.run(work)
  }

  onMount(() => void (isEager && task.run(work)))
</script>

<form {onsubmit}>
  {@render children?.()}
  <p class="actions">
    <button class:solid={tone !== 'plain'} class:danger={tone === 'danger'} aria-disabled={task.isBusy}>{action}</button>
    {#if !task.isBusy}{@render alternative?.()}{/if}
  </p>
  <Progress {task} />
</form>
