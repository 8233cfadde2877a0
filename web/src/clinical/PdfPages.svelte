<!-- A PDF, one page at a time. The page's text is there too, for screen readers and small screens. -->
<script lang="ts">
  import { getAbortSignal } from 'svelte'
  import { type Bytes } from '../core/bytes'
  import { words } from '../words'
  import { chartWords } from './words'

  const { data }: { data: Bytes } = $props()
  const told = chartWords.letter
  /** A PDF often stores such text in the order in which it is drawn. */
  const RIGHT_TO_LEFT = /[\p{sc=Arabic}\p{sc=Hebrew}]/u
  let page = $state(1)
  let drawing = $state.raw<Promise<string>>()
  const opening = $derived.by(() => {
    const [content, closed] = [data, getAbortSignal()]
    return import('./pdf').then(({ openPdf }) => openPdf(content, closed))
  })
</script>

{#await opening}
  <p class="empty" role="status">{words.working}</p>
{:then pdf}
  {#if pdf.pages > 1}
    <p class="actions">
      <button class="quiet" disabled={page === 1} onclick={() => page--}>{told.previous}</button>
      <span role="status">{told.page(page, pdf.pages)}</span>
      <button class="quiet" disabled={page === pdf.pages} onclick={() => page++}>{told.next}</button>
    </p>
  {/if}
  {#await drawing then text}
    {#if text}<details open={matchMedia('(max-width: 40rem)').matches}><summary>{told.text}</summary><pre>{RIGHT_TO_LEFT.test(text) ? `[${told.reversed}]\n\n` : ''}{text}</pre></details>{/if}
  {:catch}
    <p class="note error" role="alert">{told.cannotShow}</p>
  {/await}
  {#key page}
    <div role="img" aria-label={told.page(page, pdf.pages)}><canvas {@attach (canvas) => void (drawing = pdf.draw(page, canvas))}></canvas></div>
  {/key}
{:catch}
  <p class="note error" role="alert">{told.cannotShow}</p>
{/await}

<style>
  canvas { width: 100%; border: 1px solid var(--line); }
</style>
