<script lang="ts">
  const { start, size, total, turn }: { start: number; size: number; total: number; turn: (start: number) => void } = $props()
</script>

{#if start > 0 || total > size}
  <p class="actions">
    <button type="button" class="quiet" disabled={start === 0} onclick={() => turn(start - size)}>Previous</button>
    <span class="small">{Math.min(start + 1, total)} to {Math.min(start + size, total)} of {total.toLocaleString('en')}</span>
    <button type="button" class="quiet" disabled={start + size >= total} onclick={() => turn(start + size)}>Next</button>
  </p>
{/if}
