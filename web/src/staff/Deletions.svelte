<script lang="ts">
  import { hex } from '../core/bytes'
  import { words } from '../words'
  import Due from './Due.svelte'
  import { type Duties } from './duties'

  const { duties }: { duties: Duties } = $props()
</script>

<ul class="cards">
  {#each duties.deletions as one (hex(one.id))}
    <li>
      <h3>{words.count(one.records)} of patient <code>{hex(one.pid)}</code></h3>
      <Due ms={one.dueMs} nowMs={duties.provenMs} />
      {#if one.status === 'requested'}
        <code>p2pledger erase decide {hex(one.id)} --letter FILE</code>
      {:else}
        <p>{words.records.statuses[one.status]}</p>
      {/if}
    </li>
  {:else}
    <li>No request for deletion is open.</li>
  {/each}
</ul>
