<!-- What a patient or her carer can do with the open records besides reading them. -->
<script lang="ts">
  import { untrack } from 'svelte'
  import { type Chart } from '../../clinical/chart.svelte'
  import type { ChartAccess } from '../chart-access'
  import Corrections from './Corrections.svelte'
  import Download from './Download.svelte'
  import NoteForm from './NoteForm.svelte'
  import { rightsWords } from './words'

  type Panel = keyof typeof rightsWords.panels

  const { chart, access }: { chart: Chart; access: ChartAccess } = $props()
  const { wallet, actingFor } = $derived(access)
  const senders = $derived(access.readings())
  const writers = $derived(senders.filter((one) => one.mayWrite))
  const panels = Object.keys(rightsWords.panels) as Panel[]
  let open = $state<Panel>()
  let hasNewNote = $state(false)

  // A chart ignores a refresh while it is still loading, and that load may have begun before the note was stored.
  $effect(() => {
    if (!hasNewNote || chart.isLoading || chart.isRefreshing) return
    hasNewNote = false
    void untrack(() => chart.refresh('asked'))
  })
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
      <Download {access} {chart} isCarer={actingFor !== undefined} />
    {:else if open === 'note' && !writers.length}
      <p>{rightsWords.proxy.noNotes}</p>
    {:else if open === 'note'}
      <NoteForm senders={writers} {actingFor} added={() => (hasNewNote = true)} />
    {:else}
      <Corrections {senders} {wallet} />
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
