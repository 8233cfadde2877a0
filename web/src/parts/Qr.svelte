<script lang="ts">
  import { encode } from 'uqr'

  const { text, label }: { text: string; label: string } = $props()
  const code = $derived(encode(text, { border: 4 }))
  const dark = $derived(code.data.flatMap((line, y) => line.map((isDark, x) => (isDark ? `M${x} ${y}h1v1h-1z` : ''))).join(''))
</script>

<svg class="qr" role="img" aria-label={label} viewBox="0 0 {code.size} {code.size}" shape-rendering="crispEdges"><path d={dark} /></svg>
