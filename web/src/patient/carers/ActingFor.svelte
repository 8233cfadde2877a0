<!-- The frame around a carer's screens. It always says for whom she acts, and offers only what she may do. -->
<script lang="ts">
  import { hex } from '../../core/bytes'
  import { kept } from '../../keep'
  import Header from '../../parts/Header.svelte'
  import Title from '../../parts/Title.svelte'
  import Trouble from '../../parts/Trouble.svelte'
  import { shown, words } from '../../words'
  import { consentWords } from '../consent-words'
  import { type Person } from '../person.svelte'
  import CopyStatus from '../sign-in/CopyStatus.svelte'
  import AppointmentCard from './AppointmentCard.svelte'
  import {
    type Appointment,
    type CaredFor,
    caredFor,
    fetchAppointments,
    isFor,
    placeFor,
    withPower,
  } from './appointments'
  import CarerAllow from './CarerAllow.svelte'
  import CarerPermissions from './CarerPermissions.svelte'
  import CarerRecords from './CarerRecords.svelte'
  import Switcher from './Switcher.svelte'

  const { person, link }: { person: Person; link: string } = $props()
  const told = consentWords.carers
  const [id, screen = 'role', visit] = $derived(link.split('.'))
  let tries = $state(0)
  const again = () => tries++

  /** The powers are asked for anew on each screen, because the patient can end them at any time. */
  async function load(cared: CaredFor) {
    const { found, unreached } = await fetchAppointments(person)
    const own = found.filter((one) => isFor(cared, one))
    return { own, unreached, reading: withPower(own, 'read'), consenting: withPower(own, 'consent') }
  }

  function linksOf(cared: CaredFor, reading: Appointment[], consenting: Appointment[]) {
    return {
      [placeFor(cared, 'role')]: told.role,
      ...(reading.length && { [placeFor(cared, 'records')]: told.records }),
      ...(consenting.length && { [placeFor(cared, 'may')]: words.nav.may }),
    }
  }
</script>

{#snippet banner(cared: CaredFor)}
  <section class="acting" aria-label={told.actingFor(cared.name)}>{told.actingFor(cared.name)}</section>
{/snippet}

{#await kept('copyKey') then copyKey}{#if copyKey}<CopyStatus {person} isFirstScreen={false} />{/if}{/await}
{#key `${link} ${tries}`}
  {#await caredFor() then people}
    {@const cared = people.find((one) => one.id === id)}
    {#if !cared}
      <Header />
      <main>
        <Title text={words.links.stranger} />
        <Switcher current={id} />
      </main>
    {:else}
      {@render banner(cared)}
      {#await load(cared)}
        <Header />
        <main><p role="status">{words.working}</p></main>
      {:then { own, unreached, reading, consenting }}
        <Header links={linksOf(cared, reading, consenting)} current={placeFor(cared, screen)} />
        <main class:wide={screen === 'records'}>
          <div class="switcher"><Switcher current={id} /></div>
          {#if unreached.length}<p class="note warning">{told.unreached(shown.list(unreached))}</p>{/if}
          {#if screen === 'records' && reading.length}
            <CarerRecords name={cared.name} appointments={reading} />
          {:else if screen === 'may' && consenting.length}
            <CarerPermissions {person} {cared} appointments={consenting} />
          {:else if screen === 'allow' && consenting.length}
            <CarerAllow {person} {cared} appointments={consenting} {visit} />
          {:else if own.length}
            <Title text={told.roleTitle(cared.name)} lead={told.logged(cared.name)} />
            {#if screen !== 'role'}<p class="note warning" role="alert">
                {told.notAllowed(cared.name)}
              </p>{/if}
            <ul class="cards">
              {#each own as one (one.self.id + hex(one.pid))}<li>
                  <AppointmentCard appointment={one} ended={again} />
                </li>{/each}
            </ul>
          {:else}
            <Title text={told.inactive(cared.name)} lead={told.inactiveWhy} />
            <p class="actions">
              <button class="solid" onclick={again}>{words.looked.renew}</button>
              <a class="button" href="#care">{told.people}</a>
            </p>
          {/if}
        </main>
      {:catch error}
        <Header />
        <main>
          <div class="switcher"><Switcher current={id} /></div>
          <Title text={told.roleTitle(cared.name)} />
          <Trouble {error} {again} />
        </main>
      {/await}
    {/if}
  {/await}
{/key}

<style>
  .acting {
    position: sticky;
    top: 0;
    z-index: 5;
    height: 2.25rem;
    padding: 0 var(--gutter);
    overflow: hidden;
    font-weight: 700;
    line-height: 2.25rem;
    text-align: center;
    text-overflow: ellipsis;
    white-space: nowrap;
    color: var(--on-solid);
    background: var(--info);
  }
  /* The summary's own banner sticks too, and must not go behind this one. */
  main :global(.banner) {
    top: 2.25rem;
  }
  .switcher {
    margin-top: -1.25rem;
  }
</style>
