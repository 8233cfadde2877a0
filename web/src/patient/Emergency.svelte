<script lang="ts">
  import { hex, unhex, utf8 } from '../core/bytes'
  import { isHospital } from '../core/founding'
  import { sealSummary } from '../core/summary'
  import { saveAs } from '../files'
  import { memberOf } from '../names'
  import Choice from '../parts/Choice.svelte'
  import Form from '../parts/Form.svelte'
  import Qr from '../parts/Qr.svelte'
  import Title from '../parts/Title.svelte'
  import { words } from '../words'
  import { type Patient } from './patient.svelte'

  const { patient }: { patient: Patient } = $props()
  const told = words.emergency
  const { view, ledger, persona } = $derived(patient)
  const inForce = $derived(view.permissions.filter((one) => !one.isRevoked && one.fromMs <= view.provenMs && view.provenMs < one.toMs))
  const rule = $derived((['never', 'named'] as const).find((strict) => inForce.some((one) => one.emergency === strict)) ?? 'policy')

  let summary = $state('')
  let chosen = $derived(hex(persona.organisation))

  const work = async () => saveAs('emergency.capsule', await sealSummary(ledger.chain, persona, memberOf(view.members, unhex(chosen))!, utf8(summary), ledger.nowMs()))
</script>

<Title text={words.nav.emergency} lead={told.rules[rule]} />
<h2>{told.card}</h2>
<p>{told.cardWhy}</p>
<div class="purse">
  <strong>{told.kept(patient.house.name)}</strong>
  <Qr text={hex(view.pid)} label={told.card} />
  <p class="id" translate="no">{hex(view.pid).toUpperCase().match(/..../g)!.join(' ')}</p>
</div>
<p class="actions"><button onclick={() => print()}>{told.print}</button></p>
<h2>{told.note}</h2>
<p>{told.noteWhy}</p>
<Form action={words.start.save} {work}>
  <label class="field">{told.content} <textarea bind:value={summary} rows="4" required maxlength="20000" spellcheck="false"></textarea></label>
  <Choice question={words.hospital} answers={Object.fromEntries(view.members.filter((one) => isHospital(one) || one === patient.house).map((one) => [hex(one.organisation), one.name]))} bind:chosen />
</Form>

<style>
  /* Two lines of four groups, to be read out over the phone. */
  .id { width: 20ch; font-family: monospace; font-size: 1rem; font-weight: 700; }
</style>
