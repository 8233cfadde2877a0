<!-- The top of every page: who runs this portal, and the screens to go to. The first view uses it, so it imports nothing heavy. -->
<script lang="ts" module>
  import { kept } from '../keep'

  let sender = $state('')
  fetch('./ledger.json')
    .then((answer) => answer.json())
    .catch(() => kept('ledger')) // Offline, show the name from the last visit.
    .then((ledger) => (sender = ledger?.sender ?? location.host), console.warn)
</script>

<script lang="ts">
  import { type Snippet } from 'svelte'

  const { links = {}, current, home, children }: { links?: Record<string, string>; current?: string; home?: string; children?: Snippet } = $props()
</script>

<header>
  <div class="bar">
    <a class="sender" href={home}>
      <svg viewBox="0 0 32 32" width="32" height="32" aria-hidden="true"><rect width="32" height="32" rx="8" /><path d="M13 8h6v5h5v6h-5v5h-6v-5H8v-6h5z" /></svg>
      {sender}
    </a>
    {#if Object.keys(links).length}
      <nav>
        {#each Object.entries(links) as [key, name] (key)}<a href="#{key}" aria-current={key === current ? 'page' : undefined}>{name}</a>{/each}
      </nav>
    {/if}
    {#if children}<div class="row small">{@render children()}</div>{/if}
  </div>
</header>

<style>
  header { background: var(--card); border-bottom: 1px solid var(--line); }
  .bar { display: flex; flex-wrap: wrap; align-items: center; gap: 0 2.5rem; max-width: 76rem; margin: 0 auto; padding: 0 var(--gutter); }
  .sender { color: inherit; text-decoration: none; display: flex; align-items: center; gap: 0.6rem; min-height: 3.25rem; font-size: 1.1rem; font-weight: 700; line-height: 1.15; }
  svg { flex: none; fill: var(--proven); }
  path { fill: var(--on-solid); }
  .row { margin-left: auto; }
  nav a { display: grid; place-items: center; min-height: 3.25rem; padding: 3px 0 0; color: var(--soft); font-weight: 550; text-decoration: none; border-bottom: 3px solid transparent; }
  a:hover { color: var(--ink); }
  nav a[aria-current] { color: var(--proven); border-color: var(--proven); }
  @media (max-width: 62rem) {
    .bar { column-gap: 0.5rem; }
    nav { order: 1; flex: 1 0 100%; }
  }
  @media (max-width: 40rem) {
    nav { display: grid; grid-template-columns: repeat(3, 1fr); gap: 0.15rem; padding: 0.2rem 0 0.4rem; }
    nav a { min-height: 2.5rem; padding: 0.2rem; font-size: 0.83rem; line-height: 1.15; text-align: center; overflow-wrap: anywhere; border: 0; border-radius: 8px; }
    nav a[aria-current] { font-weight: 700; background: var(--wash); }
  }
</style>
