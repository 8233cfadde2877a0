<script lang="ts">
  import { saveAs } from '../../files'
  import Table from '../../parts/Table.svelte'
  import Title from '../../parts/Title.svelte'
  import { language, shown, words } from '../../words'
  import Job from '../Job.svelte'
  import { ask, post } from '../server'
  import { type LogPage, type LogRow, OUTCOME_TONES, VERDICTS, VERDICT_TONES, employmentOf, recordsOf } from './calls'
  import Case from './Case.svelte'
  import Failure from './Failure.svelte'
  import Pager from './Pager.svelte'
  import { told } from '../words'

  const { account }: { account: string } = $props()
  const PAGE = 50
  const COLUMNS = [told.fields.when, told.fields.patient, told.fields.reader, told.fields.outcome, told.fields.records, told.log.more]
  const form = $state({ patient: '', employee: '', from: '', to: '', onlyEmergencies: false })
  let search = $state.raw({})
  let start = $state(0)
  let opened = $state.raw<LogRow | null>(null)

  function onsubmit(event: Event) {
    event.preventDefault()
    const { from, to, ...others } = form
    const localMs = (day: string, time: string) => (day ? Math.max(0, Date.parse(`${day}T${time}`)) : null)
    search = { ...others, fromMs: localMs(from, '00:00'), beforeMs: localMs(to, '24:00') }
    start = 0
  }

  async function save() {
    const answer = await post('log-export', { account, search })
    saveAs('access-log.csv', new Uint8Array(await answer.arrayBuffer()))
  }
</script>

<Title text={told.nav.log} lead={told.log.lead} />
<form class="card" {onsubmit}>
  <div class="row">
    <label class="field">{told.fields.patientId} <input autocomplete="off" maxlength="512" bind:value={form.patient} /></label>
    <label class="field">{told.log.employee} <input autocomplete="off" maxlength="512" bind:value={form.employee} /></label>
    <label class="field">{told.log.from} <input type="date" max="9999-12-31" bind:value={form.from} /></label>
    <label class="field">{told.log.to} <input type="date" max="9999-12-31" bind:value={form.to} /></label>
  </div>
  <div class="row">
    <button class="solid">{told.log.search}</button>
    <label><input type="checkbox" bind:checked={form.onlyEmergencies} /> {told.log.onlyEmergencies}</label>
  </div>
</form>

{#await ask<LogPage>('log', { account, search, start, language })}
  <p class="note" role="status">{words.working}</p>
{:then { rows, verdicts, total, fromMs, untilMs, gaps }}
  {#each gaps as gap, place (place)}
    <p class="note warning">{gap}</p>
  {/each}
  {#if fromMs !== 0}
    <p class="note warning">{told.log.archived(shown.moment(fromMs ?? Date.now()))}</p>
  {/if}
  <section class="card">
    <h2>{told.log.count(total)}</h2>
    <p class="soft" role="status">{untilMs ? told.log.until(shown.moment(untilMs)) : told.log.indexing}</p>
    {#if rows.length}
      <Table label={told.log.accesses} columns={COLUMNS}>
        {#each rows as row (row)}
          {@const verdict = verdicts[row.access]}
          <tr>
            <th scope="row" class="number">{shown.moment(row.timeMs)}</th>
            <td class="name">{row.patient}</td>
            <td class="name">{row.reader}<br /><span class="soft">{employmentOf(row)}</span></td>
            <td>
              <span class="badge {OUTCOME_TONES[row.outcome]}">{told.log.outcomes[row.outcome]}</span>
              {#if verdict}<span class="badge {VERDICT_TONES[verdict]}">{VERDICTS[verdict]}</span>{/if}
            </td>
            <td>{recordsOf(row)}</td>
            <td><button class="quiet" aria-expanded={opened === row} onclick={() => (opened = opened === row ? null : row)}>{told.log.details}</button></td>
          </tr>
          {#if opened === row}<tr class="details"><td colspan={COLUMNS.length}><Case {account} pid={row.pid} which={row.sequence} /></td></tr>{/if}
        {/each}
      </Table>
      <Pager {start} size={PAGE} {total} turn={(to) => (start = to)} />
      <Job action={told.log.export} tone="plain" work={save} />
    {/if}
  </section>
{:catch error}
  <Failure {error} />
{/await}

<style>
  .name { min-width: 7rem; overflow-wrap: anywhere; }
  .name + .name { min-width: 13rem; }
  .details td { padding: 0.5rem 0.75rem; background: var(--paper); }
</style>
