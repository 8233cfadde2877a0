<!-- What a patient can do with her open records besides reading them. -->
<script lang="ts">
  import { type Chart } from '../../clinical/chart.svelte'
  import Corrections from './Corrections.svelte'
  import Download from './Download.svelte'
  import NoteForm from './NoteForm.svelte'
  import { type Unlocked } from './whole-record'
  import { rightsWords } from './words'

  type Panel = keyof typeof rightsWords.panels

  const { unlocked, chart }: { unlocked: Unlocked; chart: Chart } = $props()
  const panels = Object.keys(rightsWords.panels) as Panel[]
  let open = $state<Panel>()
</script>

<div class="actions">
  {#each panels as panel (panel)}
    <button class="quiet" aria-pressed={open === panel} onclick={() => (open = open === panel ? undefined : panel)}>
      {rightsWords.panels[panel]}
    </button>
  {/each}
</div>
{#if open}
  <section class="card" aria-label={rightsWords.panels[open]}>
    {#if open === 'download'}
      <Download {unlocked} {chart} />
    {:else if open === 'note'}
      <NoteForm person={unlocked.person} added={() => chart.refresh('asked')} />
    {:else}
      <Corrections person={unlocked.person} wallet={unlocked.wallet} />
    {/if}
  </section>
{/if}

<style>
  .actions {
    gap: 0.4rem;
  }
  section {
    max-width: 42rem;
    margin: 0.75rem 0;
  }
  @media print {
    .actions,
    section {
      display: none;
    }
  }
</style>
