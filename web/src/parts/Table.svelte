<!-- A table on the desktop. On a phone each row becomes a block, and each cell is labelled with its column. -->
<script lang="ts">
  import { type Snippet } from 'svelte'

  const { label, columns, children }: { label: string; columns: readonly string[]; children: Snippet } = $props()

  function labelCells(body: HTMLTableSectionElement) {
    function update() {
      for (const cell of body.querySelectorAll<HTMLTableCellElement>(':scope > tr > td')) {
        const needsLabel = cell.colSpan === 1 && cell.textContent.trim() && !cell.querySelector('button')
        if (needsLabel) cell.dataset.label = columns[cell.cellIndex]
        else delete cell.dataset.label
      }
    }
    const observer = new MutationObserver(update)
    observer.observe(body, { childList: true, subtree: true, characterData: true })
    update()
    return () => observer.disconnect()
  }
</script>

<!-- svelte-ignore a11y_no_noninteractive_tabindex (keyboard users must be able to scroll a wide table) -->
<div class="scrolls" role="group" aria-label={label} tabindex="0">
  <table class="stacks" aria-label={label}>
    <thead><tr>{#each columns as column, at (at)}<th scope="col">{column}</th>{/each}</tr></thead>
    <tbody {@attach labelCells}>{@render children()}</tbody>
  </table>
</div>
