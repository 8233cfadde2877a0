<script lang="ts">
  import { type Snippet } from 'svelte'
  import { hex } from '../core/bytes'
  import { type Value } from '../core/codec'
  import { words } from '../words'
  import Due from './Due.svelte'
  import { type Duties, type Review as Open } from './duties'
  import Review from './Review.svelte'

  const { duties, sign, reason }: { duties: Duties; sign: (operation: Value) => Promise<void>; reason: Snippet<[Open]> } = $props()
</script>

<ul class="cards">
  {#each duties.reviews as one (hex(one.access))}
    <li>
      <h3>{one.reader}</h3>
      <p>Emergency access to {words.count(one.records)} of patient <code>{hex(one.pid)}</code>.</p>
      <Due ms={one.dueMs} nowMs={duties.provenMs} />
      {@render reason(one)}
      <Review access={one.access} {sign} />
    </li>
  {:else}
    <li>No emergency access waits for a review.</li>
  {/each}
</ul>
