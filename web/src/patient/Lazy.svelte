<!-- Renders its content once a script has loaded. -->
<script lang="ts" generics="T">
  import { type Snippet } from 'svelte'
  import { Unavailable } from '../core/errors'
  import Trouble from '../parts/Trouble.svelte'
  import { words } from '../words'

  const { load, children }: { load: () => Promise<T>; children: Snippet<[T]> } = $props()
</script>

{#await load()}
  <p role="status">{words.working}</p>
{:then loaded}
  {@render children(loaded)}
{:catch}
  <Trouble error={new Unavailable('the screens did not load')} again={() => location.reload()} />
{/await}
