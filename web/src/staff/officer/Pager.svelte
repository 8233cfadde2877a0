<script lang="ts">
  import { language } from '../../words'
  import { told } from '../words'

  const { start, size, total, turn }: { start: number; size: number; total: number; turn: (start: number) => void } = $props()
</script>

{#if start > 0 || total > size}
  <p class="actions">
    <button type="button" class="quiet" disabled={start === 0} onclick={() => turn(start - size)}>{told.officer.previous}</button>
    <span class="small">{told.officer.range(Math.min(start + 1, total), Math.min(start + size, total), total.toLocaleString(language))}</span>
    <button type="button" class="quiet" disabled={start + size >= total} onclick={() => turn(start + size)}>{told.officer.next}</button>
  </p>
{/if}
