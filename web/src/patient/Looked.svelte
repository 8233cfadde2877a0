<!-- One access log across all of the person's hospitals, newest first. -->
<script lang="ts">
  import { gapId } from '../core/gaps'
  import Title from '../parts/Title.svelte'
  import { shown, words } from '../words'
  import { lineId } from './explanations.svelte'
  import History from './History.svelte'
  import Hospitals from './Hospitals.svelte'
  import Later from './Later.svelte'
  import { openingsIn } from './log-openings'
  import LogEntry from './LogEntry.svelte'
  import LogGap from './LogGap.svelte'
  import { type Person } from './person.svelte'
  import Unfolding from './Unfolding.svelte'
  import { hasGaps } from './view'

  const { person }: { person: Person } = $props()
  const told = words.looked
  const PAGE = 50
  let count = $state(PAGE)
  const all = $derived(openingsIn(person.lines))
  const visible = $derived(all.slice(0, count))
  const gaps = $derived(person.patients.flatMap((patient) => (patient.view.gaps ?? []).map((gap) => ({ patient, gap, timeMs: gap.afterMs ?? gap.beforeMs - 1 }))))
  const oldestMs = $derived(all.length > count ? visible.at(-1)!.line.timeMs : -Infinity)
  const items = $derived([...gaps.filter((one) => one.timeMs >= oldestMs).reverse(), ...visible.map((one) => ({ ...one, timeMs: one.line.timeMs }))].sort((a, b) => b.timeMs - a.timeMs))
  const months = $derived(Map.groupBy(items, (one) => shown.month(one.timeMs)))
  const isWhole = $derived(!person.pending.length && !person.unreached.length && !person.patients.some((one) => hasGaps(one.view)))

  $effect(() => {
    for (const [patient, entries] of Map.groupBy(visible, (one) => one.patient)) void patient.explanations.load(entries.flatMap((one) => one.lines))
  })
</script>

<Title text={told.title} lead={all.length || !isWhole ? '' : told.nobody} />
{#each person.patients.filter((one) => one.explanations.hasFailed) as patient (patient.id)}
  <p class="note warning" role="status">{words.entry.unexplained(patient.house.name)}</p>
{/each}
{#if person.patients.some((one) => one.view.lacksReports)}<p class="note warning" role="status">{told.gap.reports}</p>{/if}
<div class="thread">
  <div class="end" class:open={!isWhole}>
    <svg viewBox="0 0 24 24" width="28" height="28" aria-hidden="true"><circle cx="12" cy="12" r="12" /><path d={isWhole ? 'M6.5 12.5l3.6 3.6 7.4-8' : 'M7 12h10'} /></svg>
    <Hospitals {person} />
  </div>
  {#each months as [month, entries] (month)}
    <h2>{month}</h2>
    <ol>
      {#each entries as one ('gap' in one ? gapId(one.gap) : lineId(one.line))}
        {#if 'gap' in one}<LogGap {person} patient={one.patient} gap={one.gap} />{:else}<LogEntry {person} patient={one.patient} lines={one.lines} />{/if}
      {/each}
    </ol>
  {/each}
</div>
{#if all.length > count}<p class="actions"><button onclick={() => (count *= 2)}>{words.entry.older(all.length - count)}</button></p>{/if}
{#if person.permissions.some(({ permission }) => permission.isByProxy && !permission.isPaper)}
  <Later>{#snippet children({ CarerActions })}<CarerActions {person} />{/snippet}</Later>
{/if}
<p class="limits">{told.limits} {words.entry.source}</p>
{#each person.patients as patient (patient.id)}
  {#if person.hasSeveral && (patient.explanations.isAvailable || patient.view.history?.length)}<h2>{patient.house.name}</h2>{/if}
  {#if patient.ledger.hasVault(patient.persona.organisation)}
    <Unfolding title={told.details.title}>{#snippet children({ Shown })}<Shown {patient} />{/snippet}</Unfolding>
  {/if}
  <History {patient} />
{/each}

<style>
  /* One line from the newest proof to the first day. */
  .thread { --at: 13px; position: relative; margin-top: 2.25rem; }
  .thread::before { content: ''; position: absolute; left: var(--at); top: 14px; bottom: 14px; border-left: 2px solid var(--proven); }
  .end { position: relative; display: flex; gap: 1rem; }
  .end svg { position: relative; flex: none; fill: var(--proven); box-shadow: 0 0 0 5px var(--paper); border-radius: 50%; background: var(--paper); }
  .end.open svg { fill: var(--soft); }
  .end path { fill: none; stroke: var(--on-solid); stroke-width: 2.6; stroke-linecap: round; stroke-linejoin: round; }
  .thread h2 { margin: 0; padding: 2.25rem 0 0 44px; font-size: 1.1rem; color: var(--soft); font-weight: 500; }
  ol { list-style: none; }
</style>
