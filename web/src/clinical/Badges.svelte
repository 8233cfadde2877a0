<script lang="ts">
  import { type Badge } from './entries'

  const { badges }: { badges: readonly Badge[] } = $props()
</script>

{#each badges as { text, tone }, at (at)}{' '}<span class="badge {tone}">{text}</span>{/each}
