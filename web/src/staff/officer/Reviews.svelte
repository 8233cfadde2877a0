<!-- The emergency accesses that wait for a review. `account` is set if the organisation's own server can add details. -->
<script lang="ts">
  import { hex } from '../../core/bytes'
  import { type Value } from '../../core/codec'
  import Reason from '../../parts/Reason.svelte'
  import { words } from '../../words'
  import Case from './Case.svelte'
  import Due from './Due.svelte'
  import { type Duties } from './duties'
  import KeptReason from './KeptReason.svelte'
  import Review from './Review.svelte'
  import { told } from '../words'
  import { chartWords } from '../../clinical/chart-words'

  const { duties, sign, account }: { duties: Duties; sign: (operation: Value) => Promise<void>; account?: string } = $props()
  const PAGE = 10
  let count = $state(PAGE)
</script>

<ul class="cards">
  {#each duties.reviews.slice(0, count) as one (hex(one.access))}
    <li>
      <h3>{account ? told.fields.emergency : one.reader}</h3>
      <Due ms={one.dueMs} nowMs={duties.provenMs} />
      <div class="grid">
        <div>
          {#if account}
            <KeptReason {account} review={one} />
            <Case {account} pid={hex(one.pid)} which={hex(one.access)} omitsReason />
          {:else}
            <p>{told.reviews.access(words.count(one.records))} <code>{hex(one.pid)}</code>.</p>
            <Reason commitment={one.reason} />
          {/if}
        </div>
        <div class="verdict"><Review access={one.access} {sign} {account} /></div>
      </div>
    </li>
  {:else}
    <li>{told.reviews.none}</li>
  {/each}
</ul>
{#if duties.reviews.length > count}<p class="actions"><button onclick={() => (count += PAGE)}>{chartWords.showMore(duties.reviews.length - count)}</button></p>{/if}

<style>
  .verdict :global(fieldset) { margin-top: 0; }
</style>
