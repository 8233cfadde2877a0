<script lang="ts">
  import { type Badge } from './entries'
  import { clinicalWords } from './words'

  const { badges }: { badges: readonly Badge[] } = $props()
</script>

{#each badges as { text, tone }, at (at)}{' '}{#if text === clinicalWords.more}<span class="badge" role="img" aria-label={text} title={text}>…</span>{:else}<span class="badge {tone}">{text}</span>{/if}{/each}
