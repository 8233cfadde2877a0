<script lang="ts">
  import { type Snippet } from 'svelte'
  import Progress from './Progress.svelte'
  import { Task } from './task.svelte'

  const { action, work, tone, children }: { action: string; work: () => unknown; tone?: 'danger' | 'plain'; children?: Snippet } = $props()
  const task = new Task()

  function onsubmit(event: Event) {
    event.preventDefault()
    void task.run(work)
  }
</script>

<form {onsubmit}>
  {@render children?.()}
  <p class="actions"><button class:solid={tone !== 'plain'} class:danger={tone === 'danger'} aria-disabled={task.isBusy}>{action}</button></p>
  <Progress {task} />
</form>
