<!-- The first view. It needs no cryptography, which loads meanwhile. -->
<script lang="ts">
  import { kept } from './keep'
  import { Unavailable } from './core/errors'
  import Title from './parts/Title.svelte'
  import Trouble from './parts/Trouble.svelte'
  import { type Way, words } from './words'

  const { screens }: { screens: Promise<typeof import('./screens')> } = $props()
  const asked = new URLSearchParams(location.search)
  const screen = asked.has('operator') ? 'Operator' : asked.has('officer') ? 'Officer' : 'Patient'
  let way = $state<Way>()
</script>

{#await kept('wallet') then wallet}
  {#if screen === 'Patient' && !wallet && !way}
    <main>
      <Title text={words.start.title} lead={words.start.lead} />
      <p class="actions">
        {#each Object.entries(words.start.ways) as [one, name] (one)}<button class:solid={one === 'fresh'} onclick={() => (way = one as Way)}>{name}</button>{/each}
      </p>
    </main>
  {:else}
    {#await screens}
      <main><p role="status">{words.working}</p></main>
    {:then { Operator, Officer, App }}
      {#if screen === 'Operator'}<Operator />{:else if screen === 'Officer'}<Officer />{:else}<App {way} />{/if}
    {:catch}
      <main><Trouble error={new Unavailable()} again={() => location.reload()} /></main>
    {/await}
  {/if}
{:catch error}
  <main><Trouble {error} /></main>
{/await}
{#if words.translated}<footer>{words.translated}</footer>{/if}
