<!-- Shows a text, HTML, CDA, PDF or image document. Nothing in it is run, and nothing that it points to is loaded. -->
<script lang="ts">
  import { concat } from '../core/bytes'
  import { ENDINGS } from '../core/records'
  import { saveAs } from '../files'
  import { type Content, exactTextOf, textOf } from './attachments'
  import CdaView from './CdaView.svelte'
  import { readFhirFile } from './document-sections'
  import type { Entry } from './entries'
  import Letter from './Letter.svelte'
  import Narrative from './Narrative.svelte'
  import PdfPages from './PdfPages.svelte'
  import QuotedSection from './QuotedSection.svelte'
  import { chartWords } from './words'

  const { content, entry }: { content: Content; entry: Entry } = $props()
  const told = chartWords.letter
  const type = $derived(content.mediaType.split(';')[0]!.trim())
  const isHtml = $derived(type === 'text/html' || type === 'application/xhtml+xml')
  const isText = $derived(/^text\/(?!rtf)|json$|xml$/.test(type))
  /** Senders state many media types for CDA, so its content decides. */
  const isCda = $derived(!isHtml && /^[\s\xef\xbb\xbf\xfe\xff]*(?=<)[^]*<(\w+:)?ClinicalDocument\b/.test(String.fromCharCode(...content.data.subarray(0, 65_536).filter(Boolean))))
  /** HTML is saved as text, because a browser would run the scripts of a saved page. */
  const OTHER_ENDINGS = { 'text/html': 'html.txt', 'text/rtf': 'rtf', 'application/rtf': 'rtf', 'application/xml': 'xml', 'image/tiff': 'tif' }
  const ending = $derived(new Map(Object.entries({ ...ENDINGS, ...OTHER_ENDINGS })).get(type) ?? (isCda ? 'xml' : 'bin'))
</script>

{#snippet failed()}<p class="note warning">{told.cannotShow}</p>{/snippet}

{#snippet unexamined()}<p class="soft small unexamined">{told.unexamined}</p>{/snippet}

{#if (isCda || isText) && exactTextOf(content) === null}<p class="note warning">{told.guessed}</p>{/if}
<svelte:boundary {failed}>
  {#if isCda}
    {#await import('./cda').then(({ readCda }) => readCda(textOf(content), told.omitted)) then cda}
      {#if cda}
        <div class="letter"><CdaView {cda} /></div>
        {#if cda.file}
          <Letter content={cda.file} {entry} />
        {:else}
          {#if !cda.sections.length}<p class="note warning">{told.elsewhere}</p>{/if}
          {#if !cda.isExamined}{@render unexamined()}{/if}
        {/if}
      {:else}
        {@render failed()}
      {/if}
    {:catch}
      {@render failed()}
    {/await}
  {:else if type === 'application/pdf'}
    <PdfPages data={content.data} />
  {:else if isHtml}
    {#await import('./html').then(({ safeTree }) => safeTree(textOf(content), told.omitted)) then nodes}
      <div class="letter"><Narrative {nodes} /></div>
    {:catch}
      {@render failed()}
    {/await}
  {:else if /^image\/(png|jpeg|gif|webp)$/.test(type)}
    {#await createImageBitmap(new Blob([concat(content.data)])) then image}
      <div role="img" aria-label={chartWords.document}>
        <canvas width={image.width} height={image.height} {@attach (canvas) => canvas.getContext('2d')!.drawImage(image, 0, 0)}></canvas>
      </div>
    {:catch}
      {@render failed()}
    {/await}
  {:else if isText}
    {#await readFhirFile(content, entry).catch(() => null) then document}
      {#if document?.sections.length}
        {#each document.sections as section (section)}
          <div class="letter"><h3>{section.title || told.untitled}</h3><QuotedSection {section} /></div>
        {/each}
      {:else}
        <pre class="letter">{textOf(content)}</pre>
      {/if}
    {/await}
  {:else}
    {@render failed()}
  {/if}
</svelte:boundary>
{#if !isCda && !content.isNarrative && type !== 'application/fhir+json'}{@render unexamined()}{/if}
<p class="actions"><button class="quiet" onclick={() => saveAs(`document.${ending}`, content.data)}>{told.save}</button></p>

<style>
  .letter { margin: 1rem 0 0; padding: 1rem; overflow-wrap: anywhere; background: var(--paper); border: 1px solid var(--line); border-radius: var(--radius); }
  .letter :global(:is(p, h3, ul, ol, table)) { margin-bottom: 0.6rem; }
  .letter :global(:is(ul, ol)) { padding-left: 1.5rem; }
  .unexamined { margin-top: 0.5rem; }
  canvas { max-width: 100%; margin-top: 1rem; }
</style>
