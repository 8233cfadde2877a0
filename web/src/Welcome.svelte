<!-- The first view. It needs no cryptography and few sentences; the rest loads meanwhile. -->
<script lang="ts">
  import { kept } from './keep'
  import { firstWords as told } from './language'
  import Header from './parts/Header.svelte'
  import Title from './parts/Title.svelte'
  import type { Way } from './words'

  const { screens }: { screens: Promise<typeof import('./screens')> } = $props()
  const asked = new URLSearchParams(location.search)
  const screen = asked.has('staff') ? 'Staff' : asked.has('operator') ? 'Operator' : asked.has('officer') ? 'Officer' : 'Patient'
  let way = $state<Way>()
  // A link from the desk, a doctor or a guardian says itself what the visitor wants.
  const isLink = () => location.hash.includes('=')
  let cameByLink = $state(isLink())
</script>

<svelte:window onhashchange={() => (cameByLink ||= isLink())} />

{#snippet trouble(sentence: string)}
  <main>
    <div class="note error" role="alert">
      <p>{sentence}</p>
      <p class="actions"><button onclick={() => location.reload()}>{told.again}</button></p>
    </div>
  </main>
{/snippet}

{#await kept('wallet') then wallet}
  {#if asked.has('network')}
    {#await import('./network/Network.svelte')}
      <main><p role="status">{told.working}</p></main>
    {:then { default: Network }}
      <Network />
    {:catch}
      {@render trouble(told.away)}
    {/await}
  {:else if screen === 'Patient' && !wallet && !way && !cameByLink}
    <Header />
    <main>
      <Title text={told.title} lead={told.lead} />
      <p class="actions">
        {#each Object.entries(told.ways) as [one, name] (one)}<button class:solid={one === 'code'} onclick={() => (way = one as Way)}>{name}</button>{/each}
      </p>
    </main>
  {:else}
    {#await screen === 'Patient' ? screens : import('./consoles')}
      <main><p role="status">{told.working}</p></main>
    {:then loaded}
      {#if 'App' in loaded}<loaded.App {way} />{:else if screen === 'Staff'}<loaded.Staff />{:else if screen === 'Operator'}<loaded.Operator />{:else}<loaded.Officer />{/if}
    {:catch}
      {@render trouble(told.away)}
    {/await}
  {/if}
{:catch}
  {@render trouble(told.browser)}
{/await}
{#if told.translated}<footer>{told.translated}</footer>{/if}
