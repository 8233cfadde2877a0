<!-- The facts of one access. `which` is its number in the patient's log, or an emergency's access id.
  `further` has the other accesses of an emergency opening, whose records are counted and listed too.
  `children` replace the stored reason. They wait for the facts, so that no reason is judged without its patient. -->
<script lang="ts">
  import { type Snippet } from 'svelte'
  import { language, shown, words } from '../../words'
  import { recordLinesOf, totalOf } from '../openings'
  import { ask } from '../server'
  import { type Case, OUTCOME_TONES, VERDICTS, VERDICT_TONES, employmentOf, patientOf, recordsOf } from './calls'
  import Failure from './Failure.svelte'
  import Pager from './Pager.svelte'
  import { told } from '../words'

  const { account, pid, which, further = [], children }: { account: string; pid: string; which: number | string; further?: string[]; children?: Snippet } = $props()
  const PAGE = 50
  let start = $state(0)

  async function fetchCases(ids: (number | string)[]): Promise<Case[]> {
    const fetchOne = (id: number | string) => ask<Case>('case', { account, pid, which: id, language })
    // The first call brings the patient's log into the server's index, for the others too.
    return [await fetchOne(ids[0]!), ...(await Promise.all(ids.slice(1).map(fetchOne)))]
  }
</script>

<div>
  {#await fetchCases([which, ...further])}
    <p role="status">{words.working}</p>
  {:then cases}
    {@const { row, patientName, birthDate, reason, verdict, findings, reviewer } = cases[0]!}
    {@const records = recordLinesOf(cases, (one) => `${shown.moment(one.timeMs)} · ${recordsOf(one)}`)}
    {@render children?.()}
    <dl class="facts">
      <dt>{told.fields.patient}</dt><dd><strong>{patientOf(row.patient, patientName, birthDate)}</strong></dd>
      <dt>{told.fields.reader}</dt><dd><strong>{row.reader}</strong><br />{employmentOf(row)}</dd>
      <dt>{told.fields.when}</dt><dd>{shown.moment(row.timeMs)}</dd>
      <dt>{told.fields.purpose}</dt><dd>{row.purpose}</dd>
      <dt>{told.fields.outcome}</dt><dd><span class="badge {OUTCOME_TONES[row.outcome]}">{told.log.outcomes[row.outcome]}</span> {row.outcome === 'emergency' ? '' : row.why}</dd>
      <dt>{told.fields.records}</dt><dd>{recordsOf(totalOf(cases.map((one) => one.row)))}</dd>
      {#if reason !== null && !children}<dt>{told.fields.reason}</dt><dd><q>{reason}</q></dd>{/if}
      {#if verdict}
        <dt>{told.fields.review}</dt><dd><span class="badge {VERDICT_TONES[verdict]}">{VERDICTS[verdict]}</span> {#if findings}<q>{findings}</q> ({reviewer}){/if}</dd>
      {/if}
    </dl>
    {#if records.length}
      <details>
        <summary>{told.log.list}</summary>
        <ul class="small">{#each records.slice(start, start + PAGE) as { text, isHeading }, at (at)}<li class:heading={isHeading}>{text}</li>{/each}</ul>
        <Pager {start} size={PAGE} total={records.length} turn={(to) => (start = to)} />
      </details>
    {/if}
  {:catch error}
    {@render children?.()}
    <Failure {error} />
  {/await}
</div>

<style>
  ul { list-style: none; }
  dd, li { overflow-wrap: anywhere; }
  .heading { font-weight: bold; }
  q { white-space: pre-wrap; }
</style>
