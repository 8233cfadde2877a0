<script lang="ts">
  import { type Snippet } from 'svelte'
  import { type Deletion } from '../../core/affairs'
  import { hex } from '../../core/bytes'
  import { shown, words } from '../../words'
  import Due from './Due.svelte'
  import { type Duties } from './duties'
  import { told } from '../words'
  import { chartWords } from '../../clinical/words'

  const { duties, decision }: { duties: Duties; decision: Snippet<[Deletion]> } = $props()
  const PAGE = 10
  const undecidedFirst = $derived(duties.deletions.toSorted((a, b) => Number(b.status === 'requested') - Number(a.status === 'requested')))
  let count = $state(PAGE)
</script>

<ul class="cards">
  {#each undecidedFirst.slice(0, count) as one (`${hex(one.id)} ${one.status}`)}
    <li>
      <h3>{told.deletions.requested(words.count(one.records), shown.day(one.askedMs))}</h3>
      {#if one.status === 'requested'}<Due ms={one.dueMs} nowMs={duties.provenMs} />{:else}<p>{words.records.statuses[one.status]}</p>{/if}
      {@render decision(one)}
    </li>
  {:else}
    <li>{told.deletions.none}</li>
  {/each}
</ul>
{#if duties.deletions.length > count}<p class="actions"><button onclick={() => (count += PAGE)}>{chartWords.showMore(duties.deletions.length - count)}</button></p>{/if}
