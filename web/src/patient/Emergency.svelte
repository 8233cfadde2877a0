<script lang="ts">
  import { hex } from '../core/bytes'
  import Qr from '../parts/Qr.svelte'
  import Title from '../parts/Title.svelte'
  import { shown, words } from '../words'
  import EmergencyNote from './EmergencyNote.svelte'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'

  const { person, patient }: { person: Person; patient: Patient } = $props()
  const told = words.emergency
  const { view } = $derived(patient)
  const inForce = $derived(view.permissions.filter((one) => !one.isRevoked && one.fromMs <= view.provenMs && view.provenMs < one.toMs))
  const rule = $derived((['never', 'named'] as const).find((strict) => inForce.some((one) => one.emergency === strict)) ?? 'policy')
</script>

<Title text={words.nav.emergency} lead={told.rules[rule]} />
<h2>{told.card}</h2>
<p>{told.cardWhy} {person.hasSeveral ? told.cardLinks : ''}</p>
{#if person.unreached.length}<p class="note warning">{words.hospitals.unasked(shown.list(person.unreached.map((one) => one.name)))}</p>{/if}
<div class="purse">
  <Qr text={person.patients.map((one) => hex(one.view.pid)).join(',')} label={told.card} />
  {#each person.patients as one (one.id)}
    <strong>{told.kept(one.house.name)}</strong>
    <p class="id" translate="no">{hex(one.view.pid).toUpperCase().match(/..../g)!.join(' ')}</p>
  {/each}
</div>
<p class="actions"><button onclick={() => print()}>{told.print}</button></p>
<EmergencyNote {person} {patient} />

<style>
  /* Two lines of four groups, to be read out over the phone. */
  .id { width: 20ch; font-family: monospace; font-size: 1rem; font-weight: 700; }
</style>
