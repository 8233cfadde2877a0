<script lang="ts">
  import { words } from '../words'
  import { type Task } from './task.svelte'
  import Trouble from './Trouble.svelte'

  const { task }: { task: Task } = $props()
</script>

<div class="progress">
  <p role="status" class:note={task.isBusy}>{task.isBusy ? words.working : ''}</p>
  {#if task.trouble}<Trouble error={task.trouble} />{/if}
</div>
