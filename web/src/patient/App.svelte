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
  import Slip from '../parts/Slip.svelte'
  import Title from '../parts/Title.svelte'
  import Trouble from '../parts/Trouble.svelte'
  import { type Way, words } from '../words'
  import Claim from './Claim.svelte'
  import Device from './Device.svelte'
  import Help from './Help.svelte'
  import Home from './Home.svelte'
  import Houses from './Houses.svelte'
  import Lost from './Lost.svelte'
  import { Patient } from './patient.svelte'
  import Servers from './Servers.svelte'
  import Start from './Start.svelte'
  import { fetchView } from './view'

  const { way }: { way: Way | undefined } = $props()
  let place = $state(location.hash.slice(1))
  let finding = $state.raw(find())

  /** `wallet` is open only from the first visit's password to its choice of a hospital. */
  async function find(wallet?: Wallet) {
    const ledger = await Ledger.open()
    if (!(await kept('wallet'))) return { step: 'start', ledger } as const
    const [recovering, chosen] = [await kept('recovering'), await kept('house')]
    if (recovering) return { step: 'lost', ledger, recovering } as const
    const persona = chosen && (await keptPersona(unhex(chosen)))
    if (!persona) return { step: 'houses', ledger, wallet, houses: await ledger.houses() } as const
    const last = await kept(`view/${hex(persona.account)}`)
    const view = last ?? (await fetchView(ledger, persona, 0, 0))
    if (!view) {
      const house = memberOf(await ledger.houses(), persona.organisation)
      if (!house) throw new Unavailable('no node lists the hospital')
      return { step: 'desk', ledger, persona, house } as const
    }
    const patient = new Patient(ledger, persona, view)
    if (last) void patient.renew()
    else await keep(`view/${patient.id}`, view)
    return { step: 'home', ledger, patient } as const
  }

  function next(wallet?: Wallet) {
    location.hash = place = wallet && way === 'code' ? 'claim' : ''
    finding = find(wallet)
  }
</script>

<svelte:window onhashchange={() => (place = location.hash.slice(1))} />

{#await finding}
  <Header />
  <main><p class="lead" role="status">{words.working}</p></main>
{:then found}
  {@const { ledger } = found}
  {#if found.step === 'home'}
    <Home patient={found.patient} {place} {next} />
  {:else if found.step === 'start'}
    <Header />
    <main><Start {ledger} way={way ?? 'fresh'} {next} /></main>
  {:else}
    <Header />
    <main>
      {#if place === 'help'}
        <Help {ledger} />
      {:else if place === 'device'}
        <Device {next} />
      {:else if found.step === 'lost'}
        <Lost {ledger} begun={found.recovering} {next} />
      {:else if place === 'claim'}
        <Claim {ledger} {next} />
      {:else if found.step === 'houses'}
        <Houses {ledger} houses={found.houses} wallet={found.wallet} {next} />
      {:else}
        <Title text={words.start.slip} lead={words.start.slipWhy(found.house.name)} />
        <Slip {ledger} persona={found.persona} house={found.house} kind="patient" />
        <p class="actions"><button class="solid" onclick={() => next()}>{words.start.next}</button></p>
      {/if}
      <nav class="limits">
        {#if place === 'help' || place === 'device' || place === 'claim'}
          <a href="#start">{words.back}</a>
        {:else}
          {#if found.step !== 'lost'}<a href="#claim">{words.start.ways.code}</a>{/if}
          <a href="#help">{words.help.title}</a> <a href="#device">{words.nav.device}</a>
        {/if}
      </nav>
    </main>
  {/if}
{:catch error}
  <Header />
  <main>
    {#if place === 'device'}
      <Device {next} />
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
