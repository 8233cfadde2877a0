<script lang="ts">
  import { type Activity, Live } from './api.svelte'
  import { figure, namedKinds } from './format'
  import Transactions from './Transactions.svelte'
  import { networkWords } from './words'

  const { isPaused }: { isPaused: boolean } = $props()
  const told = networkWords
  const live = new Live<Activity>(() => 'activity', () => isPaused)
  const kinds = $derived(namedKinds(live.value?.kinds ?? {}))
</script>

<div class="grid" style:--column="26rem">
  <section class="card">
    <h2>{told.byKind}</h2>
    {#if live.failure !== null}
      <p class="note error">{told.away}</p>
    {:else if live.value}
      <p><span class="stat">{figure(live.value.transaction_count)}</span> <span class="soft">{told.range(figure(live.value.first_height), figure(live.value.last_height))}</span></p>
      {#if !live.value.kinds}<p class="empty">{told.membersOnly}</p>{/if}
      <dl class="facts">
        {#each kinds as { name, count } (name)}
          <dt>{name}</dt>
          <dd class="number"><span class="bar" style:width="{(70 * count) / kinds[0]!.count}%"></span>{figure(count)}</dd>
        {/each}
      </dl>
    {/if}
  </section>
  {#if live.value?.kinds}
    <section class="card"><h2>{told.recent}</h2><Transactions transactions={live.value.recent.slice(0, 8)} /></section>
  {/if}
</div>

<style>
  .facts { row-gap: 0.6rem; }
  dd { display: flex; align-items: center; gap: 0.5rem; }
  .bar { min-width: 2px; height: 1rem; background: var(--proven); border-radius: 3px; }
</style>
