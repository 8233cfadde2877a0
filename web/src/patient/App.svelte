<!-- Which step a patient is at: keys, the way back, a hospital, its desk, or at home. -->
<script lang="ts">
  import { hex, unhex } from '../core/bytes'
  import { Unavailable } from '../core/errors'
  import { type Wallet } from '../core/keyring'
  import { keptPersona } from '../device'
  import { keep, kept } from '../keep'
  import { Ledger } from '../ledger'
  import { memberOf } from '../names'
  import Header from '../parts/Header.svelte'
  import Title from '../parts/Title.svelte'
  import Trouble from '../parts/Trouble.svelte'
  import { type Way, words } from '../words'
  import Claim from './Claim.svelte'
  import Home from './Home.svelte'
  import Houses from './Houses.svelte'
  import Later from './Later.svelte'
  import OtherPortals from './OtherPortals.svelte'
  import { Patient } from './patient.svelte'
  import Servers from './Servers.svelte'
  import { mustChooseWayBack } from './sign-in/way-back'
  import Start from './Start.svelte'
  import { fetchView } from './view'

  const { way }: { way: Way | undefined } = $props()
  let fragment = $state(location.hash.slice(1))
  const [place = '', link = ''] = $derived(fragment.split('='))
  let finding = $state.raw(find())

  /** `wallet` is open only from the first visit's password to its choice of a hospital. */
  async function find(wallet?: Wallet) {
    const ledger = await Ledger.open()
    if (!(await kept('wallet'))) return { step: 'start', ledger } as const
    const [offered, chosen] = [await kept('offered'), await kept('house')]
    if (offered || (await kept('recovering'))) return { step: 'recovery', ledger, offered } as const
    const persona = chosen && (await keptPersona(unhex(chosen)))
    if (!persona) {
      const [members, code] = [await kept('replacing'), await kept('recoveryCode')]
      if (members) return { step: 'replacing', ledger, members } as const
      if (code) return { step: 'code', ledger, typed: code.typed } as const
      return { step: 'houses', ledger, wallet, houses: await ledger.houses() } as const
    }
    const last = await kept(`view/${hex(persona.account)}`)
    const view = last ?? (await fetchView(ledger, persona, 0, 0))
    if (!view) {
      const house = memberOf(await ledger.houses(), persona.organisation)
      if (!house) throw new Unavailable('no node lists the hospital')
      if ((await kept('wayBackDue')) && !((await kept('copyKey')) && ledger.hasVault(house.organisation))) return { step: 'wayBack', ledger, patient: undefined } as const
      return { step: 'desk', ledger, persona, house } as const
    }
    const patient = new Patient(ledger, persona, view)
    if (last) void patient.renew()
    else await keep(`view/${patient.id}`, view)
    if ((await kept('wayBackDue')) && (await mustChooseWayBack(patient))) return { step: 'wayBack', ledger, patient } as const
    return { step: 'home', ledger, patient } as const
  }

  function next(wallet?: Wallet) {
    history.replaceState(null, '', location.pathname + location.search) // A used code leaves the tab's history.
    fragment = ''
    finding = find(wallet)
  }
</script>

<svelte:window onhashchange={() => (fragment = location.hash.slice(1))} />

{#await finding}
  <Header />
  <main><p class="lead" role="status">{words.working}</p></main>
{:then found}
  {@const { ledger } = found}
  {#if found.step === 'home'}
    <Home patient={found.patient} {place} {link} {next} />
  {:else}
    {@const isAside = ['claim', 'help', 'device', 'backup'].includes(place)}
    <Header />
    <main>
      {#key link}
        {#if place === 'claim' || (found.step === 'start' && way === 'code' && !place)}
          <Claim {ledger} {link} {next} />
        {:else if place === 'help'}
          <Later>{#snippet children({ Help })}<Help {ledger} {link} />{/snippet}</Later>
        {:else if link && !(place === 'lost' && found.step === 'recovery')}
          <Title text={words.links.stranger} lead={place === 'care' ? words.links.carerWhy : words.links.strangerWhy} />
          {#if place === 'care' && found.step === 'start'}<p class="actions"><a class="button" href="./">{words.start.go}</a></p>{/if}
          <OtherPortals {ledger} />
        {:else if found.step === 'start' && (place === 'lost' || way === 'lost')}
          <Later>{#snippet children({ Lost })}<Lost {ledger} {next} />{/snippet}</Later>
        {:else if found.step === 'start' && way === 'passkey'}
          <Later>{#snippet children({ SignIn })}<SignIn {ledger} {next} />{/snippet}</Later>
        {:else if found.step === 'start'}
          <Start way={way === 'words' || way === 'file' ? way : 'fresh'} {next} />
        {:else if place === 'device'}
          <Later>{#snippet children({ Device })}<Device {next} />{/snippet}</Later>
        {:else if place === 'backup'}
          <Later>{#snippet children({ Backup })}<Backup />{/snippet}</Later>
        {:else if found.step === 'recovery'}
          <Later>{#snippet children({ Recovery })}<Recovery {ledger} offered={found.offered} {link} {next} />{/snippet}</Later>
        {:else if found.step === 'wayBack'}
          <Later>{#snippet children({ WayBack })}<WayBack patient={found.patient} done={() => next()} />{/snippet}</Later>
        {:else if found.step === 'replacing'}
          <Title text={words.start.ways.lost} />
          <Later>{#snippet children({ Replacing })}<Replacing {ledger} members={found.members} {next} />{/snippet}</Later>
        {:else if found.step === 'code'}
          <Claim {ledger} link={found.typed} {next} />
        {:else if found.step === 'houses'}
          <Houses {ledger} houses={found.houses} wallet={found.wallet} {next} />
        {:else}
          <Later>{#snippet children({ Admission })}<Admission {ledger} persona={found.persona} house={found.house} {next} />{/snippet}</Later>
        {/if}
      {/key}
      <nav class="limits">
        {#if found.step === 'start'}
          <a href="./{location.search}">{words.back}</a>
        {:else if isAside}
          <a href="#start">{words.back}</a>
        {:else}
          {#if found.step !== 'recovery'}<a href="#claim">{words.start.ways.code}</a>{/if}
          <a href="#help">{words.links.help}</a> <a href="#device">{words.nav.device}</a>
        {/if}
      </nav>
    </main>
  {/if}
{:catch error}
  <Header />
  <main>
    {#if place === 'device'}
      <Later>{#snippet children({ Device })}<Device {next} />{/snippet}</Later>
    {:else}
      <Title text={words.start.title} />
      <Trouble {error} again={() => next()} />
      {#await Ledger.open().catch(() => null) then ledger}
        {#if ledger}<Servers {ledger} members={ledger.founding.founders} again={() => next()} />{/if}
      {/await}
      <nav class="limits"><a href="#device">{words.nav.device}</a></nav>
    {/if}
  </main>
{/await}
