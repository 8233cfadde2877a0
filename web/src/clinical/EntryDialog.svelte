<!-- Everything about one entry: a letter's content, a test's earlier values, and all recorded fields. -->
<script lang="ts">
  import { type Snippet } from 'svelte'
  import { saveAs } from '../files'
  import { words } from '../words'
  import { attachmentsOf } from './attachments'
  import Badges from './Badges.svelte'
  import { withContained } from './contained'
  import { getSummary } from './context'
  import Curve from './Curve.svelte'
  import { type Entry } from './entries'
  import Entries from './Entries.svelte'
  import { listOf, outlineOf } from './fhir'
  import Letter from './Letter.svelte'
  import { RecordIndex } from './references'
  import { seriesOf } from './series'
  import When from './When.svelte'
  import { clinicalWords } from './words'

  interface Props { entry: Entry; whose: string; onclose: () => void; actions?: Snippet<[Entry]>; trouble: Snippet<[unknown]> }

  const { entry, whose, onclose, actions, trouble }: Props = $props()
  const told = clinicalWords
  const id = $props.id()
  const summary = getSummary()
  const series = $derived(entry.measurement && seriesOf(summary.chart.of(entry.section)).find((some) => some.some((one) => one.record === entry.record)))
  const resource = $derived(entry.resource)
  const named = $derived(listOf(resource?.resourceType === 'DiagnosticReport' ? resource.result : resource?.resourceType === 'Observation' ? resource.hasMember : null))
  const index = $derived(new RecordIndex(named.length ? summary.chart.entries.filter((one) => one.measurement && !one.container && one.source === entry.source) : []))
  const members = $derived([...new Set([...named.flatMap((one) => index.find('Observation', one, entry) ?? []), ...withContained(entry).slice(1)])])
  let dialog: HTMLDialogElement

  $effect(() => dialog.showModal())
</script>

<dialog bind:this={dialog} aria-labelledby={id} {onclose}>
  <div class="top">
    <p class="soft small">{whose}</p>
    <button class="quiet" onclick={() => dialog.close()}>{told.close}</button>
  </div>
  <h2 {id}>{entry.title}</h2>
  <p><When {entry} /><Badges badges={entry.badges} /></p>
  <p class="detail">{entry.detail}</p>
  {#if entry.measurement?.range}<p class="soft">{told.columns.range}: {entry.measurement.range}</p>{/if}

  {#each attachmentsOf(entry) as attachment (attachment)}
    {#if attachment.title}<h3>{attachment.title}</h3>{/if}
    {#await attachment.open()}
      <p class="empty" role="status">{words.working}</p>
    {:then content}
      {#if content}<Letter {content} {entry} />{:else}<p class="note warning">{told.letter.elsewhere}</p>{/if}
    {:catch error}
      {#if error instanceof DOMException}<p class="note warning">{told.letter.cannotShow}</p>{:else}{@render trouble(error)}{/if}
    {/await}
  {/each}
  {#if series && series.length > 1}
    <Curve {series} size="full" />
    <Entries entries={series} label={entry.title} detail={told.columns.value} step={10} />
  {/if}
  <Entries entries={members} label={told.sections.results} detail={told.columns.value} />
  {#if members.length < named.length}<p class="note warning">{told.someResults(members.length, named.length)}</p>{/if}

  {#if entry.resource}
    <details open={entry.section !== 'letters' && entry.badges.some((one) => [told.more, told.modified, told.unreadable].includes(one.text))}>
      <summary>{told.fields}</summary>
      <pre class="small" lang="en">{outlineOf(entry.resource)}</pre>
    </details>
    <p><button class="quiet" onclick={() => saveAs('record.json', entry.record.data)}>{words.start.save}</button></p>
  {/if}
  {@render actions?.(entry.container ?? entry)}
</dialog>

<style>
  dialog { --curve: 13rem; width: 48rem; max-width: calc(100vw - 1rem); padding: 0 var(--gutter) 1.25rem; color: inherit; background: var(--card); border: 1px solid var(--edge); border-radius: var(--radius); }
  dialog::backdrop { background: rgb(0 0 0 / 55%); }
  .top { position: sticky; top: 0; z-index: 1; display: flex; align-items: center; justify-content: space-between; gap: 1rem; padding: 0.6rem 0; background: var(--card); border-bottom: 1px solid var(--line); }
  h2, h3 { margin-top: 1rem; }
  .detail { margin-top: 0.4rem; font-weight: 600; white-space: pre-line; }
</style>
