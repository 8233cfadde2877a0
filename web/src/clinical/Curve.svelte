<!-- The curve of a series. Its numbers are always available as a table too, in EntryDialog. -->
<script lang="ts">
  import { MediaQuery } from 'svelte/reactivity'
  import { locale } from '../language'
  import { type Series, linesOf } from './series'
  import { chartWords } from './words'

  const { series, size }: { series: Series; size: 'spark' | 'full' } = $props()
  const SPARK_POINTS = 12
  const lines = $derived(linesOf(size === 'spark' ? series.slice(0, SPARK_POINTS) : series))
  const isDark = new MediaQuery('prefers-color-scheme: dark')
</script>

{#if lines.length}
  <div class={size} role="img" aria-label={chartWords.curve(series[0]!.title)}>
    {#await import('./plot') then { plot }}
      {#key isDark.current}<canvas {@attach (canvas) => plot(canvas, lines, size, locale)}></canvas>{/key}
    {:catch}
      <span class="soft small">{chartWords.empty.failed}</span>
    {/await}
  </div>
{/if}

<style>
  div { position: relative; overflow: hidden; }
  canvas { position: absolute; }
  .spark { display: inline-block; width: 5rem; height: 1.5rem; vertical-align: middle; }
  .full { height: var(--curve, 8rem); margin-top: 0.5rem; }
</style>
