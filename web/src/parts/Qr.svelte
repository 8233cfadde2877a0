<script lang="ts">
  import { Unavailable } from '../core/errors'
  import Trouble from './Trouble.svelte'

  const { text, label }: { text: string; label: string } = $props()
  const pathOf = (lines: boolean[][]) => lines.flatMap((line, y) => line.map((isDark, x) => (isDark ? `M${x} ${y}h1v1h-1z` : ''))).join('')
</script>

{#await import('uqr') then { encode }}
  {@const code = encode(text, { border: 4 })}
  <svg class="qr" role="img" aria-label={label} viewBox="0 0 {code.size} {code.size}" shape-rendering="crispEdges"><path d={pathOf(code.data)} /></svg>
{:catch}
  <Trouble error={new Unavailable('the QR code library did not load')} again={() => location.reload()} />
{/await}
