<!-- The first view. It needs no cryptography and few sentences; the rest loads meanwhile. -->
<script lang="ts">
  import { kept } from './keep'
  import { firstWords as told } from './language'
  import Title from './parts/Title.svelte'
  import type { Way } from './words'

  const { screens }: { screens: Promise<typeof import('./screens')> } = $props()
  const asked = new URLSearchParams(location.search)
  const screen = asked.has('staff') ? 'Staff' : asked.has('operator') ? 'Operator' : asked.has('officer') ? 'Officer' : 'Patient'
  let way = $state<Way>()
</script>

{#snippet trouble(sentence: string)}
  <main>
    <div class="note" role="alert">
      <p>{sentence}</p>
      <p class="actions"><button onclick={() => location.reload()}>{told.again}</button></p>
    </div>
  </main>
{/snippet}

{#await kept('wallet') then wallet}
  {#if screen === 'Patient' && !wallet && !way}
    <main>
      <Title text={told.title} lead={told.lead} />
      <p class="actions">
        {#each Object.entries(told.ways) as [one, name] (one)}<button class:solid={one === 'fresh'} onclick={() => (way = one as Way)}>{name}</button>{/each}
      </p>
    </main>
  {:else}
    {#await screens}
      <main><p role="status">{told.working}</p></main>
    {:then { Staff, Operator, Officer, App }}
      {#if screen === 'Staff'}<Staff />{:else if screen === 'Operator'}<Operator />{:else if screen === 'Officer'}<Officer />{:else}<App {way} />{/if}
    {:catch}
      {@render trouble(told.away)}
    {/await}
  {/if}
{:catch}
  {@render trouble(told.browser)}
{/await}
{#if told.translated}<footer>{told.translated}</footer>{/if}
