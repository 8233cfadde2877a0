<script lang="ts">
  import Table from '../parts/Table.svelte'
  import { type Blocks, Live } from './api.svelte'
  import { figure, instant, namedKinds, shortHash } from './format'
  import { networkWords } from './words'

  const { isPaused }: { isPaused: boolean } = $props()
  const told = networkWords
  let before = $state<number | null>(null)
  const page = new Live<Blocks>(() => `blocks?limit=8${before ? `&before=${before}` : ''}`, () => isPaused)

  function turnTo(height: number | null) {
    before = height
    void page.refresh()
  }
</script>

<section class="card">
  <h2>{told.blocks}</h2>
  {#if page.failure !== null}<p class="note error">{page.failure === 404 ? told.archived : told.away}</p>{/if}
  {#if page.value}
    {@const { blocks, next } = page.value}
    <Table label={told.blocks} columns={[told.height, told.time, told.transactions, told.signers, told.hash]}>
      {#each blocks as block (block.height)}
        <tr>
          <th scope="row" class="number"><a href="#q={block.height}">{told.block(figure(block.height))}</a></th>
          <td class="number">{instant(block.time)}</td>
          <td>
            {#each namedKinds(block.kinds ?? {}) as { name, count } (name)}<span class="badge info">{name} × {figure(count)}</span>{:else}{figure(block.transaction_count)}{/each}
          </td>
          <td>{block.signers.join(', ') || told.signedLater}</td>
          <td><code>{shortHash(block.hash)}</code></td>
        </tr>
      {/each}
    </Table>
    <p class="actions">
      <button class="quiet" disabled={!before} onclick={() => turnTo(null)}>{told.newest}</button>
      <button class="quiet" disabled={!next} onclick={() => turnTo(next)}>{told.older}</button>
    </p>
  {/if}
</section>

<style>
  .badge { margin-right: 0.3rem; }
</style>
