<!-- A CDA document: whom it is about, who wrote it, and its sections. -->
<script lang="ts">
  import type { CdaDocument, CdaSection } from './cda'
  import { dateText, joinTexts } from './fhir'
  import Narrative from './Narrative.svelte'
  import { chartWords } from './words'

  const { cda }: { cda: CdaDocument } = $props()
  const told = chartWords.letter
  const patients = $derived(
    cda.patients.map(({ name, birthDate }) => joinTexts([name, birthDate && dateText(birthDate)])),
  )
  const facts = $derived(
    [
      [told.about, patients.join('; ')],
      [told.writtenBy, joinTexts([...cda.authors, cda.custodian], '; ')],
      [told.writtenOn, cda.date && dateText(cda.date)],
    ].filter(([, value]) => value),
  )
</script>

{#snippet restricted()}<span class="badge warning">{told.restricted}</span>{/snippet}

{#snippet sections(some: CdaSection[], level: number)}
  {#each some as section, at (at)}
    <svelte:element this={`h${Math.min(level, 6)}`} class="heading">
      {section.title || told.untitled}
      {#if section.isRestricted}{@render restricted()}{/if}
    </svelte:element>
    {#if section.narrative.some((node) => typeof node !== 'string' && node.tag === 'table')}
      <!-- svelte-ignore a11y_no_noninteractive_tabindex (keyboard users must be able to scroll a wide table) -->
      <div class="narrative wide" role="group" aria-label={section.title || told.untitled} tabindex="0">
        <Narrative nodes={section.narrative} />
      </div>
    {:else if section.narrative.length}
      <div class="narrative"><Narrative nodes={section.narrative} /></div>
    {:else if !section.sections.length}
      <p class="soft">{told.noNarrative}</p>
    {/if}
    {@render sections(section.sections, level + 1)}
  {/each}
{/snippet}

<h3>
  {cda.title || chartWords.document}
  {#if cda.isRestricted}{@render restricted()}{/if}
</h3>
<dl class="small">
  {#each facts as [name, value] (name)}
    <dt class="soft">{name}</dt>
    <dd>{value}</dd>
  {/each}
</dl>
{@render sections(cda.sections, 4)}

<style>
  dl {
    display: grid;
    grid-template-columns: auto 1fr;
    gap: 0 0.75rem;
    margin: 0;
  }
  dd {
    margin: 0;
  }
  .heading {
    margin: 1rem 0 0.3rem;
    padding-top: 0.6rem;
    font-size: 1rem;
    border-top: 1px solid var(--line);
  }
  /* A wide table scrolls, because a number that is broken across lines can be misread. */
  .wide {
    overflow-x: auto;
    overflow-wrap: normal;
  }
  .narrative :global(table) {
    width: 100%;
    font-size: 0.9rem;
  }
  .narrative :global(caption) {
    font-weight: 600;
    text-align: start;
  }
</style>
