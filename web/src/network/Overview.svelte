<script lang="ts">
  import Table from '../parts/Table.svelte'
  import Title from '../parts/Title.svelte'
  import { shown, words } from '../words'
  import Activity from './Activity.svelte'
  import { Live, type Proposals, type Status } from './api.svelte'
  import Blocks from './Blocks.svelte'
  import { type Demo, findDemo } from './demo'
  import DemoRoles from './DemoRoles.svelte'
  import { figure } from './format'
  import Member from './Member.svelte'
  import { networkWords } from './words'

  const told = networkWords
  const TONES = { valid: 'success', expiring: 'warning', expired: 'danger', unchecked: 'danger' }
  let isPaused = $state(false)
  let demo = $state.raw<Demo | null>(null)
  const live = new Live<Status>(() => 'status', () => isPaused)
  const open = new Live<Proposals>(() => 'proposals', () => isPaused)
  const status = $derived(live.failure === null ? live.value : undefined)
  void findDemo().then((found) => (demo = found))
</script>

<Title text={live.value?.name ?? told.title} lead={told.lead} />
{#if demo}<DemoRoles {demo} />{/if}

<div class="row heading">
  <h2>{told.members}</h2>
  <button class="quiet" aria-pressed={isPaused} onclick={() => (isPaused = !isPaused)}>{told.pause}</button>
</div>
<div role="status">
  {#if status}
    <p class="note {status.state !== 'running' ? 'alarm' : status.spare ? 'success' : 'warning'}">
      <strong>{told.chain[status.state]}</strong>
      {told.quorum(status.quorum)}
      {#if status.state === 'running'}{status.spare ? told.spare(status.spare) : told.noSpare}{/if}
    </p>
    {#each status.vaults.filter((one) => !one.is_up) as one, at (at)}<p class="note alarm">{told.vaultDown(one.member)}</p>{/each}
  {:else if live.failure === null}
    <p class="note">{words.working}</p>
  {:else}
    <p class="note error">{live.failure === 404 ? told.off : told.away}</p>
  {/if}
</div>

{#if status}
  <ul class="grid" style:--column="14rem">
    {#each status.members as member (member.name)}
      <Member {member} vaults={status.vaults.filter((one) => one.member === member.name)} {demo} changed={(now) => (demo = now)} />
    {/each}
  </ul>
  <Blocks {isPaused} />
  <Activity {isPaused} />
  <div class="grid" style:--column="26rem">
    <section class="card">
      <h2>{told.proposals}</h2>
      {#if open.failure !== null}
        <p class="note error">{told.away}</p>
      {:else if open.value?.proposals?.length}
        <Table label={told.proposals} columns={[told.change, told.proposedBy, told.waitsFor]}>
          {#each open.value.proposals as one (one.number)}
            <tr><th scope="row" lang="en">{figure(one.number)}: {one.change}</th><td>{one.proposed_by}</td><td><span lang="en">{one.waits_for}</span></td></tr>
          {/each}
        </Table>
      {:else}
        <p class="empty">{!open.value ? words.working : open.value.proposals ? told.noProposals : told.membersOnly}</p>
      {/if}
    </section>
    <section class="card">
      <h2>{told.certificates}</h2>
      {#each status.certificates as one, at (at)}
        <p class="row">
          <strong>{one.name}</strong>
          <span class="badge {TONES[one.state]}">{told.certificate[one.state]}</span>
          {#if one.expires}<span class="soft">{told.until(shown.day(Date.parse(one.expires)))}</span>{/if}
        </p>
      {:else}
        <p class="empty">{told.noCertificates}</p>
      {/each}
    </section>
  </div>
{/if}

<style>
  .heading { justify-content: space-between; margin-top: 2rem; }
  .heading h2 { margin: 0; }
</style>
