<!-- The result of a search: one block, and the transaction if the hash was a transaction's. -->
<script lang="ts">
  import Title from '../parts/Title.svelte'
  import { words } from '../words'
  import { type Activity, type BlockDetail, type Match, get, statusOf } from './api.svelte'
  import { figure, instant } from './format'
  import Transactions from './Transactions.svelte'
  import { networkWords } from './words'

  const { query }: { query: string } = $props()
  const told = networkWords
  const PAGE = 100
  let count = $state(PAGE)

  async function find() {
    const { block, transaction } = await get<Match>(`search?${new URLSearchParams({ q: query })}`)
    return { transaction, ...(await get<BlockDetail>(`blocks/${block.height}`)) }
  }

  async function explain(error: unknown): Promise<string> {
    if (statusOf(error) === 400) return told.badQuery
    const indexed = statusOf(error) === 404 && (await get<Activity>('activity').catch(() => null))
    if (!indexed) return told.away
    return `${told.notFound(figure(indexed.first_height), figure(indexed.last_height))} ${indexed.kinds ? '' : told.membersOnly}`
  }
</script>

<nav><a href="#overview">{told.overview}</a></nav>
{#await find()}
  <p role="status">{words.working}</p>
{:then { block, transaction, transactions }}
  <Title text={told.block(figure(block.height))} />
  {#if transaction}<p class="note success">{told.found(told.kinds[transaction.kind])}<br /><code>{transaction.hash}</code></p>{/if}
  <dl class="card facts">
    <dt>{told.time}</dt><dd>{instant(block.time)}</dd>
    <dt>{told.signers}</dt><dd>{block.signers.join(', ') || told.signedLater}</dd>
    <dt>{told.hash}</dt><dd><code>{block.hash}</code></dd>
    {#if block.height > 1}<dt>{told.parent}</dt><dd><a href="#q={block.height - 1}"><code>{block.parent}</code></a></dd>{/if}
  </dl>
  <section class="card">
    <h2>{told.transactions} ({figure(block.transaction_count)})</h2>
    {#if transactions}
      <Transactions transactions={transactions.slice(0, count)} />
      {#if transactions.length > count}<p class="actions"><button onclick={() => (count += PAGE)}>{told.more}</button></p>{/if}
    {:else}
      <p class="empty">{told.membersOnly}</p>
    {/if}
  </section>
{:catch error}
  <Title text={told.search} />
  {#await explain(error) then sentence}<p class="note warning" role="alert">{sentence}</p>{/await}
{/await}
