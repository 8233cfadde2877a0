<!-- Says for which periods the hospital's list of shown records may be incomplete: around some lines, or at any time. -->
<script lang="ts">
  import { onMount } from 'svelte'
  import { equal } from '../core/bytes'
  import { type Line } from '../core/log'
  import { type Period, fetchGaps, joined, overlaps, unprovenLeases } from '../core/lost-periods'
  import { type VaultLine, fetchDetailRows } from '../core/vault'
  import Progress from '../parts/Progress.svelte'
  import { Task } from '../parts/task.svelte'
  import { shown } from '../words'
  import { consentWords } from './consent-words'
  import { type Patient } from './patient.svelte'

  const { patient, lines }: { patient: Patient; lines?: Line[] } = $props()
  const told = consentWords.lostDetails
  const task = new Task()
  let periods = $state.raw<Period[]>([])

  async function load(vault: VaultLine) {
    const pid = lines?.[0]?.pid ?? patient.view.pid
    const leases = (lines ?? patient.view.lines).filter((line) => line.lease && equal(line.pid, pid))
    const details = leases.length ? await fetchDetailRows(vault, pid) : []
    const gaps = (await fetchGaps(vault, pid)).filter((gap) => lines?.some((line) => overlaps(line, gap)) ?? true)
    periods = joined([...gaps, ...unprovenLeases(leases, details, Date.now())])
  }

  onMount(() => void task.run(() => patient.ledger.atVault(patient.persona, load)))
</script>

<Progress {task} />
{#each periods as { sinceMs, untilMs } (sinceMs)}
  <p class="note warning" role="status">
    {sinceMs ? told.between(shown.moment(sinceMs), shown.moment(untilMs)) : told.before(shown.moment(untilMs))}
  </p>
{/each}
