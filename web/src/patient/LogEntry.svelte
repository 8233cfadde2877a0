<!-- One entry of the access log, with its lines folded inside if it has several: who, in which role, which records, and what the patient can do about it. -->
<script lang="ts">
  import { hex } from '../core/bytes'
  import { Code } from '../core/errors'
  import { type Line, isByGateway } from '../core/log'
  import { reasonAmong } from '../core/reasons'
  import { fetchSlips } from '../core/vault'
  import Reason from '../parts/Reason.svelte'
  import { shown, words } from '../words'
  import At from './At.svelte'
  import Complaint from './Complaint.svelte'
  import Later from './Later.svelte'
  import LogEntry from './LogEntry.svelte'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'
  import { outcomeOf, purposeOf, recordOf, reviewOf, what, who } from './sentences'
  import Unfolding from './Unfolding.svelte'

  const { person, patient, lines }: { person: Person; patient: Patient; lines: Line[] } = $props()
  const allowed = $derived(lines.filter((one) => outcomeOf(one) !== 'refused'))
  const line = $derived(allowed.find((one) => !one.isEmpty) ?? allowed[0] ?? lines[0]!)
  const listed = $derived((allowed.length ? allowed : lines).filter((one) => isByGateway(one) || (one.scope && !one.decision && one.records && !one.isEmpty && one.basis !== 'owner')))
  const objected = $derived(lines.find((one) => one.decision === Code.objection)?.consent)
  const told = words.entry
  const { view, explanations } = $derived(patient)
  const explanation = $derived(explanations.of(line))
  const verdicts = $derived(lines.flatMap((one) => [view.reviews[hex(one.access)]?.verdict, explanations.of(one)?.complaint?.answer?.verdict]))
  const classes = $derived([...new Set(allowed.flatMap((one) => explanations.of(one)?.classes ?? []))])
  let isOpen = $state(false)
  const listOf = (keys: string[], names: Record<string, string>) => shown.list(keys.map((key) => names[key] ?? key))

  async function fetchReason(): Promise<string | null> {
    if (!explanations.isAvailable) return null
    return reasonAmong(await patient.ledger.atVault(patient.persona, (vault) => fetchSlips(vault, view.pid)), line.access, line.reason!)
  }
</script>

<li class={outcomeOf(line)}>
  <h3>{who(view, line)}</h3>
  <p class="row">
    {#if explanation?.roles.length}<span class="badge">{listOf(explanation.roles, told.roles)}</span>{/if}
    <At {person} {patient} />
  </p>
  <p class="what">{allowed.length < 2 || line.isEmpty ? what(line) : outcomeOf(line) === 'emergency' ? told.emergencyOpening : told.opening}</p>
  {#if objected}
    {#if !line.decision}<p>{told.partRefused}</p>{/if}
    <Later>{#snippet children({ DenialReason })}<DenialReason {person} {patient} consent={objected} />{/snippet}</Later>
  {/if}
  {#if classes.length}<p>{told.kinds(listOf(classes, told.classes))}</p>{/if}
  {#each line.policies ?? [] as { name, reason }}<p>{reason === null ? words.policies.agreed(name) : words.policies.refused(name, reason)}</p>{/each}
  {#if line.basis === 'paper'}<p>{words.history.basis}</p>{/if}
  <p>{reviewOf(view, line)}</p>
  <p class="soft">{shown.moment(line.timeMs)} · {line.basis === 'proxy' ? words.looked.onBehalf : purposeOf(line.purpose)}{recordOf(view, line.pid)}</p>
  {#if line.isUnproven}<p class="soft small">{words.looked.gap.unproven}</p>{/if}
  {#if listed.length && patient.ledger.hasVault(patient.persona.organisation)}
    <Unfolding title={words.leases.title}>{#snippet children({ ShownRecords })}<ShownRecords {patient} lines={listed} />{/snippet}</Unfolding>
  {/if}
  {#if lines.length > 1}
    <details bind:open={isOpen}>
      <summary>{told.lines(lines.length)}</summary>
      <ol>{#each isOpen ? lines : [] as one (one.number)}<LogEntry {person} {patient} lines={[one]} />{/each}</ol>
    </details>
  {/if}
  {#if line.reason}<Reason commitment={line.reason} ask={fetchReason} />{/if}
  <Complaint {patient} line={lines.find((one) => explanations.of(one)?.complaint) ?? line} />
  {#if verdicts.includes('unjustified')}<p class="note warning">{told.unjustified} <a href="#block">{told.block}</a></p>{/if}
</li>

<style>
  ol { list-style: none; }
  li { position: relative; padding: 0.9rem 0 1.1rem 44px; }
  li::before { content: ''; position: absolute; left: 6px; top: 1.3rem; width: 16px; height: 16px; border-radius: 50%; background: var(--proven); box-shadow: 0 0 0 5px var(--paper); }
  .refused::before, .allowed::before { background: var(--paper); border: 3px solid var(--soft); }
  .emergency::before { background: var(--alarm); border-radius: 2px; rotate: 45deg; }
  h3 { margin-bottom: 0.2rem; font-size: 1.25rem; line-height: 1.25; }
  .what { margin-top: 0.35rem; font-weight: 600; }
  .emergency .what { color: var(--alarm); }
  .refused .what, .allowed .what { font-weight: 400; }
</style>
