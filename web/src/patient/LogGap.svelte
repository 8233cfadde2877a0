<!-- Marks the place in the access log where lines are lost. -->
<script lang="ts">
  import { type Gap } from '../core/gaps'
  import { shown, words } from '../words'
  import At from './At.svelte'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'

  const { person, patient, gap }: { person: Person; patient: Patient; gap: Gap } = $props()
  const told = words.looked.gap
  const before = $derived(shown.moment(gap.beforeMs))
</script>

<li>
  <div class="note warning">
    <h3>{told.title}</h3>
    <At {person} {patient} />
    <p><strong>{gap.afterMs === null ? told.first(gap.count, before) : told.between(gap.count, shown.moment(gap.afterMs), before)}</strong></p>
    <p>{told.meaning}</p>
  </div>
</li>

<style>
  li { position: relative; padding: 0.4rem 0 0.4rem 44px; }
  /* The line of proof is broken here. */
  li::before { content: ''; position: absolute; left: 13px; top: 0; bottom: 0; border-left: 2px dashed var(--soft); background: var(--paper); }
  h3 { margin: 0 0 0.2rem; }
</style>
