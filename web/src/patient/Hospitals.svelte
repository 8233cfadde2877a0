<!-- Says, for each hospital, up to when a merged list is proven to be complete. -->
<script lang="ts">
  import { shown, words } from '../words'
  import { type Person } from './person.svelte'
  import { hasGaps } from './view'

  const { person }: { person: Person } = $props()
  const others = $derived([...new Set([...person.pending, ...person.unreached].map((one) => one.name))])
  const isComplete = $derived(!others.length && person.patients.every((one) => !one.trouble && !hasGaps(one.view)))
  const servers = $derived(new Set(person.patients.map(({ ledger, persona }) => ledger.serverFor(persona.organisation))))
</script>

<div class="hospitals">
  <ul>
    {#each person.patients as patient (patient.id)}
      <li>
        {#if person.hasSeveral || others.length}{patient.house.name}:{/if}
        <strong>{(hasGaps(patient.view) ? words.looked.incomplete : words.looked.complete)(shown.moment(patient.view.provenMs))}</strong>
        {#if patient.trouble}<span class="badge warning">{words.hospitals.outdated}</span>{/if}
      </li>
    {/each}
    {#each others as name (name)}
      <li>{name}: {#if person.pending.some((one) => one.name === name)}{words.looked.checking}{:else}<span class="badge warning">{words.hospitals.silent}</span>{/if}</li>
    {/each}
  </ul>
  {#if isComplete}<p>{words.looked.checked}</p>{/if}
  {#if servers.size < person.patients.length}<p class="soft small">{words.hospitals.linked}</p>{/if}
  <p class="actions"><button onclick={person.renew}>{words.looked.renew}</button></p>
</div>

<style>
  ul { list-style: none; }
  li { margin-bottom: 0.2rem; }
  .actions { margin-top: 0.6rem; }
</style>
