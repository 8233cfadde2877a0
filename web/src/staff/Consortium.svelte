<!-- The report of `p2pledger doctor`. It comes from the nodes, without proofs. -->
<script lang="ts">
  import { onMount } from 'svelte'
  import Table from '../parts/Table.svelte'
  import Title from '../parts/Title.svelte'
  import { Declined } from './server'
  import { told } from './words'
  import { chartWords } from '../clinical/words'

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
    answers: told.consortium.answers, votes: told.consortium.votes, all_lines: told.consortium.allLines, lines_left: told.consortium.linesLeft, height: told.consortium.height, pending: told.consortium.pending, clock_offset_s: told.consortium.clock, used_mib: told.consortium.used, free_mib: told.consortium.free, version: told.consortium.version,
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
      failure = error instanceof Declined ? error.message : told.consortium.noServer
    }
    askedAt = new Date().toLocaleTimeString()
    setTimeout(ask, EVERY_MS)
  }

  onMount(() => {
    void ask()
    return () => (isShown = false)
  })

  const cell = (value: Cell | undefined) => (value === true ? chartWords.yes : value === false ? chartWords.no : (value ?? '–'))
  const summary = ({ chain, spare }: Report) =>
    chain === 'nobody answers' ? told.consortium.noNode : chain !== 'moves' ? told.consortium.stalled : `${told.consortium.running} ${spare ? told.consortium.spare(spare) : told.consortium.noSpare}`
</script>

{#snippet item(title: Cell | undefined, reason: string, remedy: string, tone: string)}
  <div class="note {tone}">
    <h3>{title ?? told.consortium.everybody}</h3>
    <p>{reason}</p>
    <p><strong>{told.consortium.remedy}</strong> {remedy}</p>
  </div>
{/snippet}

<Title text={told.nav.consortium} />
<p class={!report && failure ? 'note error' : 'lead'} role="status">{report ? summary(report) : failure || told.consortium.asking}</p>
{#if report}
  <h2>{told.consortium.faults}</h2>
  {#each report.findings as one}{@render item(one.member, one.reason, one.remedy, 'alarm')}{:else}<p class="note success">{told.consortium.healthy}</p>{/each}
  <section class="card">
    <h2>{told.consortium.nodes}</h2>
    <Table label={told.consortium.members} columns={[told.consortium.member, ...COLUMNS.map(([, name]) => name)]}>
      {#each report.members as one (one.member)}
        <tr><th scope="row">{one.member}</th>{#each COLUMNS as [key] (key)}<td class="number" class:late={one[key] === false}>{cell(one[key])}</td>{/each}</tr>
      {/each}
    </Table>
  </section>
  <div class="grid">
    <section class="card">
      <h2>{told.consortium.vaults}</h2>
      {#each report.vaults as one}
        <p class="row">{one.member} <span class="badge {one.answers ? 'success' : 'danger'}">{one.answers ? told.consortium.answers : told.consortium.silent}</span></p>
      {:else}
        <p class="empty">{told.consortium.noVault} <code>--vault</code>.</p>
      {/each}
    </section>
    <section class="card">
      <h2>{told.consortium.certificates}</h2>
      {#each report.certificates ?? [] as one}
        <p><code>{one.certificate}</code> {one.ends ? told.consortium.expires(String(one.ends), String(one.days_left)) : told.consortium.unchecked}</p>
      {:else}
        <p class="empty">{told.consortium.noCertificate} <code>--certificate</code>.</p>
      {/each}
    </section>
  </div>
  {#if report.proposals.length}<h2>{told.consortium.proposals}</h2>{/if}
  {#each report.proposals as one}
    {@render item(one.change, told.consortium.waitsFor(String(one['waits for'])), `'p2pledger proposal agree ${one.number}' / 'reject ${one.number}'`, 'info')}
  {/each}
  {#if report.remarks.length}<h2>{told.consortium.notes}</h2>{/if}
  {#each report.remarks as one}{@render item(one.member, one.reason, one.remedy, 'warning')}{/each}
  <p class="limits">{told.consortium.asOf(askedAt)}</p>
{/if}
