<!-- A folded part of the access log, whose script loads when it is opened. -->
<script lang="ts">
  import type { ComponentProps } from 'svelte'
  import Later from './Later.svelte'

  const { title, children }: ComponentProps<typeof Later> & { title: string } = $props()
  let isOpen = $state(false)
</script>

<details bind:open={isOpen}>
  <summary>{title}</summary>
  {#if isOpen}<Later {children} />{/if}
</details>
