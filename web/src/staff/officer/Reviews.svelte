<!-- The emergency openings that wait for a review. `account` is set if the organisation's own server can add details. -->
<script lang="ts">
  import { SvelteSet } from 'svelte/reactivity'
  import { hex } from '../../core/bytes'
  import { type Value } from '../../core/codec'
  import Reason from '../../parts/Reason.svelte'
  import { words } from '../../words'
  import { openingsOf, reasonsOf } from '../openings'
  import Case from './Case.svelte'
  import Due from './Due.svelte'
  import { type Duties } from './duties'
  import KeptReason from './KeptReason.svelte'
  import Review from './Review.svelte'
  import { told } from '../words'
  import { chartWords } from '../../clinical/words'

  const { duties, sign, account }: { duties: Duties; sign: (operations: Value[]) => Promise<void>; account?: string } = $props()
  const PAGE = 10
  let count = $state(PAGE)
  /** The accesses that the officer reviews one by one. */
  const separated = new SvelteSet<string>()
  const openings = $derived(openingsOf(duties.reviews).flatMap((all) => (all.some((one) => separated.has(hex(one.access))) ? all.map((one) => [one]) : [all])))
</script>

<ul class="cards">
  {#each openings.slice(0, count) as all (hex(all[0]!.access))}
    {@const one = all[0]!}
    {@const records = words.count(all.reduce((sum, { records }) => sum + records, 0))}
    <li>
      <h3>{account ? told.fields.emergency : one.reader}</h3>
      <Due ms={one.dueMs} nowMs={duties.provenMs} />
      <div class="grid">
        <div>
          {#if account}
            <Case {account} pid={hex(one.pid)} which={hex(one.access)} further={all.slice(1).map(({ access }) => hex(access))}>
              <KeptReason {account} reviews={all} />
            </Case>
          {:else}
            <p>{told.reviews.access(records)} <code>{hex(one.pid)}</code>.</p>
            {#each reasonsOf(all) as commitment (hex(commitment))}<Reason {commitment} />{/each}
          {/if}
          {#if all.length > 1}
            <p class="note info">{told.reviews.opening(all.length, records)}</p>
            <p class="actions"><button class="quiet" onclick={() => all.forEach(({ access }) => separated.add(hex(access)))}>{told.reviews.separate}</button></p>
          {/if}
        </div>
        <div class="verdict"><Review accesses={all.map(({ access }) => access)} {sign} {account} /></div>
      </div>
    </li>
  {:else}
    <li>{told.reviews.none}</li>
  {/each}
</ul>
{#if openings.length > count}<p class="actions"><button onclick={() => (count += PAGE)}>{chartWords.showMore(openings.length - count)}</button></p>{/if}

<style>
  .verdict :global(fieldset) { margin-top: 0; }
</style>
