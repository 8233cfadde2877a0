<!-- What the hospital recorded for a patient besides accesses: the enrolment, paper forms, claim codes and merges. -->
<script lang="ts">
  import { type Bytes, hex } from '../core/bytes'
  import { separate } from '../core/claim'
  import { staffId } from '../names'
  import Form from '../parts/Form.svelte'
  import { shown, words } from '../words'
  import { type Patient } from './patient.svelte'
  import { recordOf, shortId } from './sentences'

  const { patient }: { patient: Patient } = $props()
  const told = words.history
  const { view, house } = $derived(patient)
  const nameOf = (person: Bytes) => view.names[staffId({ organisation: house.organisation, person })] ?? shortId(person)
</script>

{#if view.history?.length}
  <h2>{told.title}</h2>
  {#if view.status?.merged.length}
    <div class="note">
      <p>{told.mergedWhy}</p>
      {#each view.status.direct as other (hex(other))}
        <Form action={told.separate} work={() => patient.sign(separate(view.pid, other))}>
          <label><input type="checkbox" required /> {told.notMine(shortId(other))}</label>
        </Form>
      {/each}
      <p class="actions"><a href="#claim">{words.start.ways.code}</a></p>
    </div>
  {/if}
  <ul class="cards">
    {#each view.history.toReversed() as entry, at (at)}
      <li>
        <h3>{entry.isByPatient ? told.patient : house.name}</h3>
        <p>{told.kinds[entry.kind]} {entry.other ? told.other(shortId(entry.other)) : ''} {entry.clerk ? told.clerk(nameOf(entry.clerk)) : ''}</p>
        {#if entry.document}<p class="soft hash">{told.document(hex(entry.document))}</p>{/if}
        <p class="soft">{shown.moment(entry.timeMs)}{recordOf(view, entry.pid)}</p>
      </li>
    {/each}
  </ul>
{/if}

<style>
  .hash { overflow-wrap: anywhere; }
</style>
