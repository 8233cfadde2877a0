<!-- The patient's records from all hospitals. They are open only while this screen is: the browser stores none of them. -->
<script lang="ts">
  import { hex } from '../core/bytes'
  import { Unavailable } from '../core/errors'
  import { type Wallet } from '../core/keyring'
  import { kept } from '../keep'
  import Title from '../parts/Title.svelte'
  import { shown, words } from '../words'
  import At from './At.svelte'
  import type { ChartAccess, Filed } from './chart-access'
  import DeletionLetter from './DeletionLetter.svelte'
  import Fetch from './Fetch.svelte'
  import type OpenChart from './OpenChart.svelte'
  import { type Person, keepKeys } from './person.svelte'
  import Shortcuts from './Shortcuts.svelte'

  const { person, link }: { person: Person; link: string } = $props()
  const told = words.records
  const only = $derived((['results', 'medicines', 'letters'] as const).find((one) => one === link))
  const isOnline = $derived(person.patients.some(({ ledger, persona }) => ledger.hasVault(persona.organisation) || ledger.hasGateway(persona.organisation)))
  const deletions = $derived(person.patients.flatMap((patient) => patient.view.deletions.map((one) => ({ patient, one }))))
  let opened = $state.raw<{ Screen: typeof OpenChart; access: ChartAccess }>()

  async function open(wallet: Wallet, filed?: Filed) {
    await keepKeys(person.patients[0]!.ledger, wallet)
    void person.findHospitals()
    const { OpenChart: Screen, asOwner } = await import('./record-screens').catch(() => Promise.reject(new Unavailable('the screen did not load')))
    opened = { Screen, access: asOwner(person, wallet, filed) }
  }
</script>

<div class:locked={!opened}>
  <Title text={only ? words.shortcuts[only] : words.nav.records} />
  {#if opened}
    {#if person.unreached.length}<p class="note warning">{words.hospitals.unasked(shown.list(person.unreached.map((one) => one.name)))}</p>{/if}
    <opened.Screen access={opened.access} {only} />
    {#if only}<Shortcuts />{/if}
  {:else}
    <Fetch patients={person.patients} {isOnline} isEager={Boolean(only)} use={open} />
  {/if}

  {#if deletions.length}<h2>{told.deletions}</h2>{/if}
  <ul class="cards">
    {#each deletions as { patient, one } (hex(one.id))}
      <li>
        <h3>{words.count(one.records)} · {shown.day(one.askedMs)} <At {person} {patient} /></h3>
        <p>{one.status === 'requested' ? told.due(shown.day(one.dueMs)) : told.statuses[one.status]} {one.isPartial ? told.partial : ''}</p>
        {#await kept(`letter/${hex(one.id)}`) then letter}
          {#if letter && one.status === 'requested'}
            <DeletionLetter {patient} erasure={one.id} {letter} />
          {/if}
        {/await}
      </li>
    {/each}
  </ul>
  {#if deletions.length}<p class="soft small">{told.remains}</p>{/if}
</div>

<style>
  .locked { max-width: 42rem; margin: 0 auto; }
</style>
