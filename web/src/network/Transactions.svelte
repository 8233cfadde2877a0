<script lang="ts">
  import Table from '../parts/Table.svelte'
  import { type Transaction } from './api.svelte'
  import { figure, shortHash } from './format'
  import { networkWords } from './words'

  const { transactions }: { transactions: readonly Transaction[] } = $props()
  const told = networkWords
</script>

{#if transactions.length}
  <Table label={told.transactions} columns={[told.kind, told.height, told.hash]}>
    {#each transactions as one (`${one.height} ${one.index}`)}
      <tr>
        <th scope="row">{told.kinds[one.kind]}</th>
        <td class="number">{figure(one.height)}</td>
        <td><a href="#q={one.hash}"><code>{shortHash(one.hash)}</code></a></td>
      </tr>
    {/each}
  </Table>
{:else}
  <p class="empty">{told.noTransactions}</p>
{/if}
