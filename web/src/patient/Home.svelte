<!-- The frame around a registered patient's screens: navigation, alerts, and the choice of a hospital. -->
<script lang="ts">
  import { type Component } from 'svelte'
  import { kept } from '../keep'
  import Header from '../parts/Header.svelte'
  import { mayHavePasskey } from '../passkey'
  import { words } from '../words'
  import Alerts from './Alerts.svelte'
  import Claim from './Claim.svelte'
  import Later from './Later.svelte'
  import Looked from './Looked.svelte'
  import { type Patient } from './patient.svelte'
  import { Person } from './person.svelte'
  import Reminders from './Reminders.svelte'
  import Shortcuts from './Shortcuts.svelte'

  type Screen = Component<{ person: Person; patient: Patient; link: string; next: () => void }>

  const { patient: first, place, link, next }: { patient: Patient; place: string; link: string; next: () => void } = $props()
  const acrossHospitals = new Map(Object.entries({ may: 'May', allow: 'Allow', visit: 'WhoseVisit', block: 'Block', restrict: 'Restrict', trust: 'Trust', records: 'Records', proxy: 'Proxy', care: 'CaredFor' } as const))
  const atOneHospital = new Map(Object.entries({ emergency: 'Emergency', device: 'Device' } as const))
  const name = $derived(acrossHospitals.get(place) ?? atOneHospital.get(place))
  const person = $derived(new Person(first))
  let patient = $derived(first)
  let isCarer = $state(false)

  $effect(() => void person.findHospitals())
  $effect(() => {
    void place // She adds people on one screen, and finds them in the switcher on the next.
    void kept('caredFor').then((people) => (isCarer = Boolean(people?.length)))
  })
</script>

<svelte:window ononline={person.renew} />
<svelte:document onvisibilitychange={() => document.hidden || person.renew()} />

{#if place === 'for'}
  <Later>{#snippet children({ ActingFor })}<ActingFor {person} {link} />{/snippet}</Later>
{:else}
  <Header links={words.nav} current={place} home="#" />
  <main class:wide={place === 'records'}>
    <div class="notices">
      <p class="soft" role="status">{person.patients.some((one) => one.isChecking) ? words.looked.checking : ''}</p>
      {#each person.patients as one (one.id)}<Alerts patient={one} isNamed={person.hasSeveral} />{/each}
      {#if isCarer && place !== 'visit'}{#key place}<Later>{#snippet children({ Switcher })}<Switcher />{/snippet}</Later>{/key}{/if}
      {#await mayHavePasskey() then isPossible}
        {#if isPossible}{#await import('./sign-in/CopyStatus.svelte') then { default: CopyStatus }}<CopyStatus {person} isFirstScreen={['', 'looked'].includes(place)} />{:catch error}{void console.warn(error)}{/await}{/if}
      {/await}
      {#if person.hasSeveral && atOneHospital.has(place)}
        <div class="row" role="group" aria-label={words.hospitals.choose}>
          {words.hospitals.choose}
          {#each person.patients as one (one.id)}<button class="quiet" aria-pressed={one === patient} onclick={() => (patient = one)}>{one.house.name}</button>{/each}
        </div>
      {/if}
    </div>
    <!-- The records stay open while she moves between her results, medicines and letters. -->
    {#key `${patient.id} ${place === 'records' ? '' : link}`}
      {#if place === 'help'}
        <Later>{#snippet children({ Help })}<Help ledger={patient.ledger} {link} />{/snippet}</Later>
      {:else if place === 'backup'}
        <Later>{#snippet children({ Backup })}<Backup />{/snippet}</Later>
      {:else if place === 'back'}
        <Later>{#snippet children({ WayBack })}<WayBack {patient} isOptional done={next} />{/snippet}</Later>
      {:else if place === 'claim'}
        <Claim ledger={patient.ledger} {link} {next} />
      {:else if name}
        <Later>
          {#snippet children(screens)}
            {@const Current = screens[name] as Screen}
            <Current {person} {patient} {link} {next} />
          {/snippet}
        </Later>
      {:else}
        {#if !place}<Shortcuts />{/if}
        <Reminders ledger={patient.ledger} {person} {next} />
        <Looked {person} />
      {/if}
    {/key}
  </main>
{/if}

<style>
  .row { margin: 0.5rem 0 1.25rem; }
  .notices:has(:global(.note)) { margin-bottom: 1.5rem; }
</style>
