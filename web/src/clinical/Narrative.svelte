<!-- The text, lists and tables to which html.ts or cda.ts has reduced a document. -->
<script lang="ts">
  import type { SafeNode } from './html'

  const { nodes }: { nodes: SafeNode[] } = $props()
</script>

{#snippet tree(some: SafeNode[])}
  {#each some as node, at (at)}
    {#if typeof node === 'string'}{node}{:else if node.children.length}
      <svelte:element this={node.tag} {...node.spans}>{@render tree(node.children)}</svelte:element>
    {:else}
      <svelte:element this={node.tag} {...node.spans} />
    {/if}
  {/each}
{/snippet}

{@render tree(nodes)}
