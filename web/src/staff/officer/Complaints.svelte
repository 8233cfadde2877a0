<script lang="ts">
  import { words } from '../../words'
  import { ask } from '../server'
  import { type Queued, type QueuedCorrection } from './calls'
  import Complaint from './Complaint.svelte'
  import Correction from './Correction.svelte'
  import Failure from './Failure.svelte'
  import Pager from './Pager.svelte'
  import { told } from '../words'

  const { account, isDeletion = false }: { account: string; isDeletion?: boolean } = $props()
  const PAGE = 10
  let wanted = $state.raw({ isAnswered: false, start: 0 })
</script>

<p class="actions">
  {#each [false, true] as isAnswered (isAnswered)}
    <button aria-pressed={wanted.isAnswered === isAnswered} onclick={() => (wanted = { isAnswered, start: 0 })}>{isAnswered ? told.complaints.answered : told.complaints.open}</button>
  {/each}
</p>
{#await ask<{ complaints: (Queued | QueuedCorrection)[]; total: number }>('complaints', { account, isDeletion, ...wanted })}
  <p class="note" role="status">{words.working}</p>
{:then { complaints, total }}
  <ul class="cards">
    {#each complaints as complaint (complaint)}
      {#if 'id' in complaint}<Correction {account} {isDeletion} correction={complaint} />{:else}<Complaint {account} {complaint} />{/if}
    {:else}
      <li>{total ? told.complaints.noMore : isDeletion ? told.deletions.noneThere : wanted.isAnswered ? told.complaints.noneAnswered : told.complaints.noneOpen}</li>
    {/each}
  </ul>
  <Pager start={wanted.start} size={PAGE} {total} turn={(start) => (wanted = { ...wanted, start })} />
{:catch error}
  <Failure {error} />
{/await}
