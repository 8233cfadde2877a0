<!-- The consortium as one: what `p2pledger doctor` says, which is the nodes' own word and has no proof. -->
<script lang="ts">
  import Title from '../parts/Title.svelte'

  interface Ailment { member: string | null; reason: string; remedy: string }
  type Cell = string | number | boolean | null
  interface Report { chain: string; spare: number; members: Record<string, Cell>[]; findings: Ailment[]; remarks: Ailment[]; proposals: Record<string, Cell>[] }

  const EVERY_MS = 5_000
  const COLUMNS = Object.entries({
    answers: 'Answers', votes: 'Votes', height: 'Height', pending: 'Pending', clock_offset_s: 'Clock, s', used_mib: 'Used, MiB', free_mib: 'Free, MiB', version: 'Version',
  })

  // The secret leaves the address bar, where others could read it.
  if (location.hash) sessionStorage.setItem('operator', location.hash.slice(1))
  history.replaceState(null, '', location.search)

  let report = $state.raw<Report>()
  let failure = $state('')
  let askedAt = $state('')

  async function ask() {
    try {
      const answer = await fetch('./doctor.json', { headers: { authorization: `Bearer ${sessionStorage.getItem('operator')}` }, signal: AbortSignal.timeout(30_000) })
      report = answer.ok ? await answer.json() : undefined
      failure = answer.ok ? '' : answer.status < 500 ? "Open the address that 'p2pledger pages serve --operator' prints." : await answer.text()
    } catch {
      report = undefined
      failure = "The server of this page does not answer. Run 'p2pledger doctor'."
    }
    askedAt = new Date().toLocaleTimeString()
    setTimeout(ask, EVERY_MS)
  }
  void ask()

  const cell = (value: Cell | undefined) => (value === true ? 'yes' : value === false ? 'no' : (value ?? '–'))
  const summary = ({ chain, spare }: Report) =>
    chain === 'nobody answers' ? 'No node answers.' : `The chain ${chain}.` + (chain !== 'moves' ? '' : spare ? ` Members that may still fail: ${spare}.` : ' If one more member stops, it stops.')
</script>

<svelte:window onhashchange={() => location.reload()} />

{#snippet item(title: Cell | undefined, reason: string, remedy: string, isWrong: boolean)}
  <div class="note" class:alarm={isWrong}>
    <h3>{title ?? 'Everybody'}</h3>
    <p>{reason}</p>
    <p><strong>To do:</strong> {remedy}</p>
  </div>
{/snippet}

<main class="wide">
  <Title text="Consortium" />
  <p class="lead" role="status">{report ? summary(report) : failure || 'Asking the nodes…'}</p>
  {#if report}
    <!-- svelte-ignore a11y_no_noninteractive_tabindex (keyboards must be able to scroll it) -->
    <section class="scrolls" tabindex="0" aria-label="Members">
      <table>
        <thead><tr><th>Member</th>{#each COLUMNS as [key, name] (key)}<th>{name}</th>{/each}</tr></thead>
        <tbody>
          {#each report.members as one (one.member)}
            <tr><th scope="row">{one.member}</th>{#each COLUMNS as [key] (key)}<td class:late={one[key] === false}>{cell(one[key])}</td>{/each}</tr>
          {/each}
        </tbody>
      </table>
    </section>
    <h2>Faults</h2>
    {#each report.findings as one}{@render item(one.member, one.reason, one.remedy, true)}{:else}<p>Nothing is wrong.</p>{/each}
    {#if report.proposals.length}<h2>To decide</h2>{/if}
    {#each report.proposals as one}
      {@render item(one.change, `Waits for ${one['waits for']}`, `'p2pledger proposals agree ${one.number}' or 'reject ${one.number}'`, false)}
    {/each}
    {#if report.remarks.length}<h2>Notes</h2>{/if}
    {#each report.remarks as one}{@render item(one.member, one.reason, one.remedy, false)}{/each}
    <p class="limits">As the nodes said at {askedAt}.</p>
  {/if}
</main>
