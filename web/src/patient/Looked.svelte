<script lang="ts">
  import { type Line } from '../core/log'
  import { reasonAmong } from '../core/reasons'
  import { fetchSlips } from '../core/vault'
  import Reason from '../parts/Reason.svelte'
  import Title from '../parts/Title.svelte'
  import { shown, words } from '../words'
  import History from './History.svelte'
  import { type Patient } from './patient.svelte'
  import { outcomeOf, purposeOf, recordOf, reviewOf, what, who } from './sentences'
  import Shown from './Shown.svelte'
  import ShownRecords from './ShownRecords.svelte'

  const { patient }: { patient: Patient } = $props()
  const told = words.looked
  const { view } = $derived(patient)
  const months = $derived(Map.groupBy(view.lines.toReversed(), (line) => shown.month(line.timeMs)))

  async function reasonOf({ access, reason }: Line): Promise<string | null> {
    const { ledger, persona } = patient
    if (!ledger.hasVault(persona.organisation)) return null
    return reasonAmong(await ledger.atVault(persona, (vault) => fetchSlips(vault, view.pid)), access, reason!)
  }
</script>

<Title text={told.title} lead={view.lines.length ? '' : told.nobody} />
<div class="thread">
  <div class="end">
    <svg viewBox="0 0 24 24" width="28" height="28" aria-hidden="true"><circle cx="12" cy="12" r="12" /><path d="M6.5 12.5l3.6 3.6 7.4-8" /></svg>
    <div>
      <p><strong>{told.complete(shown.moment(view.provenMs))}</strong><br />{told.checked}</p>
      <p class="actions"><button onclick={patient.renew}>{told.renew}</button></p>
    </div>
  </div>
  {#each months as [month, lines] (month)}
    <h2>{month}</h2>
    <ol>
      {#each lines as line (`${line.pid} ${line.number}`)}
        <li class={outcomeOf(line)}>
          <h3>{who(view, line)}</h3>
          <p class="what">{what(line)}</p>
          {#if line.basis === 'paper'}<p>{words.history.basis}</p>{/if}
          <p>{reviewOf(view, line)}</p>
          <p class="soft">{shown.moment(line.timeMs)} · {purposeOf(line.purpose)}{recordOf(view, line.pid)}</p>
          <ShownRecords {patient} {line} />
          {#if line.reason}<Reason commitment={line.reason} ask={() => reasonOf(line)} />{/if}
        </li>
      {/each}
    </ol>
  {/each}
</div>
<p class="limits">{told.limits}</p>
<Shown {patient} />
<History {patient} />

<style>
  /* One line from the newest proof to the first day. */
  .thread { --at: 13px; position: relative; margin-top: 2.25rem; }
  .thread::before { content: ''; position: absolute; left: var(--at); top: 14px; bottom: 14px; border-left: 2px solid var(--proven); }
  .end { position: relative; display: flex; gap: 1rem; }
  .end svg { position: relative; flex: none; fill: var(--proven); box-shadow: 0 0 0 5px var(--paper); border-radius: 50%; background: var(--paper); }
  .end path { fill: none; stroke: var(--on-solid); stroke-width: 2.6; stroke-linecap: round; stroke-linejoin: round; }
  h2 { margin: 0; padding: 2.25rem 0 0 44px; font-size: 1.1rem; color: var(--soft); font-weight: 500; }
  ol { list-style: none; }
  li { position: relative; padding: 0.9rem 0 1.4rem 44px; }
  li::before { content: ''; position: absolute; left: 6px; top: 1.3rem; width: 16px; height: 16px; border-radius: 50%; background: var(--proven); box-shadow: 0 0 0 5px var(--paper); }
  li.refused::before, li.allowed::before { background: var(--paper); border: 3px solid var(--soft); }
  li.emergency::before { background: var(--alarm); border-radius: 2px; rotate: 45deg; }
  h3 { font-size: 1.35rem; line-height: 1.25; }
  .what { margin-top: 0.35rem; font-weight: 600; }
  .emergency .what { color: var(--alarm); }
  .refused .what, .allowed .what { font-weight: 400; }
</style>
