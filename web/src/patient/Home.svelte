<!-- The frame around a registered patient's screens: navigation, alerts, and the choice of a hospital. -->
<script lang="ts">
  import { type Component } from 'svelte'
  import Header from '../parts/Header.svelte'
  import { words } from '../words'
  import Alerts from './Alerts.svelte'
  import Allow from './Allow.svelte'
  import Backup from './Backup.svelte'
  import Block from './Block.svelte'
  import Claim from './Claim.svelte'
  import Device from './Device.svelte'
  import Emergency from './Emergency.svelte'
  import Help from './Help.svelte'
  import Looked from './Looked.svelte'
  import May from './May.svelte'
  import { type Patient } from './patient.svelte'
  import { Person } from './person.svelte'
  import Proxy from './Proxy.svelte'
  import Records from './Records.svelte'
  import Reminders from './Reminders.svelte'
  import Trust from './Trust.svelte'
  import Visit from './Visit.svelte'

  type Screen = Component<{ person: Person; patient: Patient; link: string; next: () => void }>

  const { patient: first, place, link, next }: { patient: Patient; place: string; link: string; next: () => void } = $props()
  const acrossHospitals = new Map<string, Screen>(Object.entries({ looked: Looked, may: May, allow: Allow, visit: Visit, block: Block, trust: Trust, records: Records }))
  const atOneHospital = new Map<string, Screen>(Object.entries({ proxy: Proxy, emergency: Emergency, device: Device }))
  const Current: Screen = $derived(acrossHospitals.get(place) ?? atOneHospital.get(place) ?? Looked)
  const person = $derived(new Person(first))
  let patient = $derived(first)

  $effect(() => void person.findHospitals())
</script>

<svelte:window ononline={person.renew} />
<svelte:document onvisibilitychange={() => document.hidden || person.renew()} />

<Header links={words.nav} current={place || 'looked'} />
<main class:wide={place === 'records'}>
  <div class="notices">
    <p class="soft" role="status">{person.patients.some((one) => one.isChecking) ? words.looked.checking : ''}</p>
    {#each person.patients as one (one.id)}<Alerts patient={one} isNamed={person.hasSeveral} />{/each}
    {#if person.hasSeveral && atOneHospital.has(place)}
      <div class="row" role="group" aria-label={words.hospitals.choose}>
        {words.hospitals.choose}
        {#each person.patients as one (one.id)}<button class="quiet" aria-pressed={one === patient} onclick={() => (patient = one)}>{one.house.name}</button>{/each}
      </div>
    {/if}
  </div>
  {#if place === 'help'}
    {#key link}<Help ledger={patient.ledger} {link} />{/key}
  {:else if place === 'backup'}
    <Backup />
  {:else if place === 'claim'}
    {#key link}<Claim ledger={patient.ledger} {link} {next} />{/key}
  {:else}
    {#if Current === Looked}<Reminders ledger={patient.ledger} {person} {next} />{/if}
    {#key `${patient.id} ${link}`}<Current {person} {patient} {link} {next} />{/key}
  {/if}
</main>

<style>
  .row { margin: 0.5rem 0 1.25rem; }
</style>
