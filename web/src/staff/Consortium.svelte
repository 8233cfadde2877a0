<!-- The consortium as one: what `p2pledger doctor` says, which is the nodes' own word and has no proof. -->
<script lang="ts">
  import { onMount } from 'svelte'
  import Table from '../parts/Table.svelte'
  import Title from '../parts/Title.svelte'
  import { Declined } from './server'

  interface Ailment { member: string | null; reason: string; remedy: string }
  type Cell = string | number | boolean | null
  interface Report {
    chain: string
    spare: number
    members: Record<string, Cell>[]
    findings: Ailment[]
    remarks: Ailment[]
    proposals: Record<string, Cell>[]
    vaults: { member: string; answers: boolean }[]
    certificates?: Record<string, Cell>[]
  }

  const { examine }: { examine: () => Promise<Report> } = $props()
  const EVERY_MS = 5_000
  const COLUMNS = Object.entries({
    answers: 'Answers', votes: 'Votes', height: 'Height', pending: 'Pending', clock_offset_s: 'Clock, s', used_mib: 'Used, MiB', free_mib: 'Free, MiB', version: 'Version',
  })

  let report = $state.raw<Report>()
  let failure = $state('')
  let askedAt = $state('')
  let isShown = true

  async function ask() {
    if (!isShown) return
    try {
      report = await examine()
    } catch (error) {
      report = undefined
      failure = error instanceof Declined ? error.message : "The server of this page does not answer. Run 'p2pledger doctor'."
    }
    askedAt = new Date().toLocaleTimeString()
    setTimeout(ask, EVERY_MS)
  }

  onMount(() => {
    void ask()
    return () => (isShown = false)
  })

  const cell = (value: Cell | undefined) => (value === true ? 'yes' : value === false ? 'no' : (value ?? '–'))
  const summary = ({ chain, spare }: Report) =>
    chain === 'nobody answers' ? 'No node answers.' : `The chain ${chain}.` + (chain !== 'moves' ? '' : spare ? ` Members that may still fail: ${spare}.` : ' If one more member stops, it stops.')
</script>

{#snippet item(title: Cell | undefined, reason: string, remedy: string, tone: string)}
  <div class="note {tone}">
    <h3>{title ?? 'Everybody'}</h3>
    <p>{reason}</p>
    <p><strong>To do:</strong> {remedy}</p>
  </div>
{/snippet}

<Title text="Consortium" />
<p class={!report && failure ? 'note error' : 'lead'} role="status">{report ? summary(report) : failure || 'Asking the nodes…'}</p>
{#if report}
  <h2>Faults</h2>
  {#each report.findings as one}{@render item(one.member, one.reason, one.remedy, 'alarm')}{:else}<p class="note success">Nothing is wrong.</p>{/each}
  <section class="card">
    <h2>Nodes</h2>
    <Table label="Members" columns={['Member', ...COLUMNS.map(([, name]) => name)]}>
      {#each report.members as one (one.member)}
        <tr><th scope="row">{one.member}</th>{#each COLUMNS as [key] (key)}<td class="number" class:late={one[key] === false}>{cell(one[key])}</td>{/each}</tr>
      {/each}
    </Table>
  </section>
  <div class="grid">
    <section class="card">
      <h2>Vaults</h2>
      {#each report.vaults as one}
        <p class="row">{one.member} <span class="badge {one.answers ? 'success' : 'danger'}">{one.answers ? 'Answers' : 'No answer'}</span></p>
      {:else}
        <p class="empty">This server uses no vault service. Name them with <code>--vault</code>.</p>
      {/each}
    </section>
    <section class="card">
      <h2>Certificates</h2>
      {#each report.certificates ?? [] as one}
        <p><code>{one.certificate}</code> {one.ends ? `ends ${one.ends}; days left: ${one.days_left}` : 'cannot be checked'}</p>
      {:else}
        <p class="empty">None is watched. Name them with <code>--certificate</code>.</p>
      {/each}
    </section>
  </div>
  {#if report.proposals.length}<h2>To decide</h2>{/if}
  {#each report.proposals as one}
    {@render item(one.change, `Waits for ${one['waits for']}`, `'p2pledger proposal agree ${one.number}' or 'reject ${one.number}'`, 'info')}
  {/each}
  {#if report.remarks.length}<h2>Notes</h2>{/if}
  {#each report.remarks as one}{@render item(one.member, one.reason, one.remedy, 'warning')}{/each}
  <p class="limits">As the nodes said at {askedAt}.</p>
{/if}
