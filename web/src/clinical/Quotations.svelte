<!-- Below a section's entries: what each hospital's newest document says, and the documents that were not read. -->
<script lang="ts">
  import Badges from './Badges.svelte'
  import { getSummary } from './context'
  import type { Quotation } from './documents'
  import EntryName from './EntryName.svelte'
  import { dateText, joinTexts } from './fhir'
  import QuotedSection from './QuotedSection.svelte'
  import { clinicalWords } from './words'

  const { quotations }: { quotations: readonly Quotation[] } = $props()
  const told = clinicalWords.documents
  const summary = getSummary()
</script>

{#each quotations as { document, section, birthDate, hasFailed }, at (at)}
  <div>
    <p class={['small', hasFailed ? 'note warning' : 'soft']}>
      {section ? told.from : told.unread}
      <EntryName entry={document} /><Badges badges={document.badges.filter((one) => one.tone)} />
      · {joinTexts([document.source.name, dateText(document.date), section?.title], ' · ')}
    </p>
    {#if birthDate && !summary.chart.mayBeBornOn(birthDate)}
      <p class="note alarm small">{told.otherBirth(dateText(birthDate))}</p>
    {/if}
    {#if section}<QuotedSection {section} />{/if}
  </div>
{/each}

<style>
  div {
    margin-top: 0.4rem;
    padding-left: 0.6rem;
    border-left: 3px solid var(--info);
  }
</style>
