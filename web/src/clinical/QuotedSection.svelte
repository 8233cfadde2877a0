<!-- A document's section: the records that it lists, and its own text, which is folded if all records are here. -->
<script lang="ts">
  import type { DocumentSection } from './documents'
  import Entries from './Entries.svelte'
  import Narrative from './Narrative.svelte'
  import { clinicalWords } from './words'

  const { section }: { section: DocumentSection } = $props()
  const label = $derived(section.title || clinicalWords.letter.untitled)
</script>

<Entries entries={section.entries} {label} />
{#snippet text()}
  <!-- svelte-ignore a11y_no_noninteractive_tabindex (keyboard users must be able to scroll a wide table) -->
  <div class="scrolls quoted" role="group" aria-label={label} tabindex="0">
    {#if section.narrative.length}<Narrative nodes={section.narrative} />{:else}{clinicalWords.letter.noNarrative}{/if}
  </div>
{/snippet}
{#if !section.isResolved}
  {@render text()}
{:else if section.narrative.length}
  <details>
    <summary class="soft small">{clinicalWords.documents.text}</summary>
    {@render text()}
  </details>
{/if}

<style>
  div {
    margin-top: 0.25rem;
    overflow-wrap: normal;
  }
  div :global(:is(ul, ol)) {
    padding-left: 1.5rem;
  }
</style>
