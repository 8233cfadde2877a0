<!-- One line of the access log: who, in which role, which records, and what the patient can do about it. -->
<script lang="ts">
  import { hex } from '../core/bytes'
  import { Code } from '../core/errors'
  import { type Line } from '../core/log'
  import { reasonAmong } from '../core/reasons'
  import { fetchSlips } from '../core/vault'
  import Reason from '../parts/Reason.svelte'
  import { shown, words } from '../words'
  import At from './At.svelte'
  import Complaint from './Complaint.svelte'
  import Later from './Later.svelte'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'
  import { outcomeOf, purposeOf, recordOf, reviewOf, what, who } from './sentences'
  import ShownRecords from './ShownRecords.svelte'

  const { person, patient, line }: { person: Person; patient: Patient; line: Line } = $props()
  const told = words.entry
  const { view, explanations } = $derived(patient)
  const explanation = $derived(explanations.of(line))
  const verdicts = $derived([view.reviews[hex(line.access)]?.verdict, explanation?.complaint?.answer?.verdict])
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
  <p class="what">{what(line)}</p>
  {#if line.decision === Code.objection && line.consent}
    <Later>{#snippet children({ DenialReason })}<DenialReason {person} {patient} consent={line.consent!} />{/snippet}</Later>
  {/if}
  {#if explanation?.classes.length}<p>{told.kinds(listOf(explanation.classes, told.classes))}</p>{/if}
  {#each line.policies ?? [] as { name, reason }}<p>{reason === null ? words.policies.agreed(name) : words.policies.refused(name, reason)}</p>{/each}
  {#if line.basis === 'paper'}<p>{words.history.basis}</p>{/if}
  <p>{reviewOf(view, line)}</p>
  <p class="soft">{shown.moment(line.timeMs)} · {line.basis === 'proxy' ? words.looked.onBehalf : purposeOf(line.purpose)}{recordOf(view, line.pid)}</p>
  {#if line.isUnproven}<p class="soft small">{words.looked.gap.unproven}</p>{/if}
  <ShownRecords {patient} {line} />
  {#if line.reason}<Reason commitment={line.reason} ask={fetchReason} />{/if}
  <Complaint {patient} {line} />
  {#if verdicts.includes('unjustified')}<p class="note warning">{told.unjustified} <a href="#block">{told.block}</a></p>{/if}
</li>

<style>
  li { position: relative; padding: 0.9rem 0 1.1rem 44px; }
  li::before { content: ''; position: absolute; left: 6px; top: 1.3rem; width: 16px; height: 16px; border-radius: 50%; background: var(--proven); box-shadow: 0 0 0 5px var(--paper); }
  .refused::before, .allowed::before { background: var(--paper); border: 3px solid var(--soft); }
  .emergency::before { background: var(--alarm); border-radius: 2px; rotate: 45deg; }
  h3 { margin-bottom: 0.2rem; font-size: 1.25rem; line-height: 1.25; }
  .what { margin-top: 0.35rem; font-weight: 600; }
  .emergency .what { color: var(--alarm); }
  .refused .what, .allowed .what { font-weight: 400; }
</style>
