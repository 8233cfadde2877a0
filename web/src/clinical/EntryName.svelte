<!-- An entry's title, which opens its details. -->
<script lang="ts">
  import { getSummary } from './context'
  import { type Entry } from './entries'

  const { entry }: { entry: Entry } = $props()
  const summary = getSummary()
</script>

<button class:over={!entry.isCurrent} aria-haspopup="dialog" onclick={() => summary.open(entry)}>{entry.title}</button>

<style>
  button, button:hover { display: inline-flex; min-width: 24px; min-height: 24px; padding: 0; color: inherit; text-align: left; overflow-wrap: anywhere; background: none; border: 0; border-radius: 2px; text-decoration: underline dotted var(--edge) 1px; text-underline-offset: 0.2em; }
  button:hover { color: var(--proven); text-decoration-style: solid; }
  .over { color: var(--soft); font-weight: 400; }
</style>
