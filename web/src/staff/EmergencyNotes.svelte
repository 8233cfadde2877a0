<!-- The notes that the patient has left for an emergency. Our own can be opened even while the ledger is down. -->
<script lang="ts">
  import { onMount } from 'svelte'
  import { type Bytes } from '../core/bytes'
  import { saveAs } from '../files'
  import { shown, words } from '../words'
  import Job from './Job.svelte'
  import { type WholeChart } from './whole-chart.svelte'
  import { told } from './words'

  const { whole, organisation }: { whole: WholeChart; organisation: string } = $props()
  const said = told.notes
  /** The note usually comes with the chart, and opening it separately is a further access to review. */
  const PATIENCE_MS = 10_000
  let hasWaited = $state(false)

  onMount(() => {
    const timer = setTimeout(() => (hasWaited = true), PATIENCE_MS)
    return () => clearTimeout(timer)
  })

  function textOf(content: Bytes): string | null {
    try {
      return new TextDecoder('utf-8', { fatal: true }).decode(content)
    } catch {
      return null
    }
  }
</script>

{#each whole.shownNotes as note (note)}
  {#if note.content.length}
    {@const text = textOf(note.content)}
    <section class="note warning" aria-label="{said.title}, {shown.moment(note.madeMs)}">
      <p>
        <strong>{said.title}</strong>
        <span class="small">{said.about(shown.day(note.madeMs), note.hospital)}</span>
      </p>
      {#if text === null}
        <p class="actions">
          <button onclick={() => saveAs('emergency-note', note.content)}>{words.start.save}</button>
        </p>
      {:else}
        <p class="text">{text}</p>
      {/if}
    </section>
  {:else}
    <p class="note warning">{said.failed(note.hospital)}</p>
  {/if}
{/each}
{#if whole.offlineNotes.length && (hasWaited || whole.chart.incomplete.length)}
  <div class="note warning">
    <Job action={said.open} tone="danger" work={() => whole.openOfflineNotes(organisation)}>
      <p>{said.offline}</p>
    </Job>
  </div>
{/if}

<style>
  .text {
    white-space: pre-wrap;
    overflow-wrap: anywhere;
  }
</style>
