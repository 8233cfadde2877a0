<!-- Renders its content once the other screens have loaded. -->
<script lang="ts">
  import { type Snippet } from 'svelte'
  import { Unavailable } from '../core/errors'
  import Trouble from '../parts/Trouble.svelte'
  import { words } from '../words'

  const { children }: { children: Snippet<[typeof import('./later-screens')]> } = $props()
</script>

{#await import('./later-screens')}
  <p role="status">{words.working}</p>
{:then screens}
  {@render children(screens)}
{:catch}
  <Trouble error={new Unavailable('the screens did not load')} again={() => location.reload()} />
{/await}
