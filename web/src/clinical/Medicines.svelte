<!-- One row for each drug, with every record of it that is current or that stops it, whichever hospital has it. -->
<script lang="ts">
  import Table from '../parts/Table.svelte'
  import Badges from './Badges.svelte'
  import type { Entry } from './entries'
  import EntryName from './EntryName.svelte'
  import type { MedicineRow } from './medicines'
  import When from './When.svelte'
  import { clinicalWords } from './words'

  const { rows }: { rows: readonly MedicineRow[] } = $props()
  const told = clinicalWords

  /** A stop needs no dose. */
  function detailOf(entry: Entry, lead: Entry): string {
    const lines = entry.detail.split('\n')
    if (!entry.isCurrent) return lines.filter((one) => one !== told.notStated).join('\n')
    return entry.detail === lead.detail && lines[0] !== told.notStated ? told.sameDose : entry.detail
  }
</script>

<Table label={told.sections.medicines} columns={[told.columns.name, told.columns.dose, told.columns.date]}>
  {#each rows as { lead, others, badges } (lead.record)}
    <tr>
      <th scope="row"><EntryName entry={lead} /><Badges badges={[...badges, ...lead.badges]} /></th>
      <td class="dose">
        <span class="lines">{lead.detail}</span>
        {#each others as entry (entry.record)}
          <div class="other" class:stop={!entry.isCurrent}>
            <EntryName {entry} /><Badges badges={entry.badges} />
            <When {entry} />
            <p class="lines">{detailOf(entry, lead)}</p>
          </div>
        {/each}
      </td>
      <td class="date"><When entry={lead} /></td>
    </tr>
  {/each}
</Table>

<style>
  .lines {
    white-space: pre-line;
    overflow-wrap: anywhere;
  }
  .other {
    margin-top: 0.4rem;
    padding-left: 0.6rem;
    border-left: 3px solid var(--edge);
  }
  .stop {
    border-color: var(--alarm);
  }
  @media (width > 40rem) {
    .dose {
      width: 52%;
    }
    .date {
      width: 5.5rem;
    }
  }
</style>
