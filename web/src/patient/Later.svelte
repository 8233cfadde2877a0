<!-- Renders its content once the other screens have loaded. -->
<script lang="ts">
  import { type Snippet } from 'svelte'
  import Lazy from './Lazy.svelte'

  const { children }: { children: Snippet<[typeof import('./later-screens')]> } = $props()
</script>

<Lazy load={() => import('./later-screens')} {children} />
