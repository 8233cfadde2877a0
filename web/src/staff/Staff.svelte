<!-- The consoles behind the organisation's sign-in: each person gets the screens of their role. -->
<script lang="ts">
  import { hex } from '../core/bytes'
  import { Ledger } from '../ledger'
  import Header from '../parts/Header.svelte'
  import Title from '../parts/Title.svelte'
  import Trouble from '../parts/Trouble.svelte'
  import { words } from '../words'
  import Ask from './Ask.svelte'
  import Confirm from './Confirm.svelte'
  import Consortium from './Consortium.svelte'
  import Desk from './Desk.svelte'
  import Devices from './Devices.svelte'
  import { type Enrolled, enrol, enrolled } from './enrol'
  import Job from './Job.svelte'
  import OfficerConsole, { OFFICER_SCREENS } from './officer/Console.svelte'
  import Room from './Room.svelte'
  import { Declined, type Me, SIGNED_OUT, ask, codeOf, post } from './server'
  import Shift from './Shift.svelte'
  import { told } from './words'

  const REFUSALS = new Map(Object.entries({
    role: told.session.noRoleWhy,
    token: told.session.unconfirmed,
    provider: told.session.noProvider,
    list: told.session.noList,
    storage: told.session.noStorage,
    database: told.session.noDatabase,
  }))
  const CLINICIANS = ['physician', 'nurse', 'pharmacist', 'paramedic', 'therapist']
  const refusal = REFUSALS.get(new URLSearchParams(location.search).get('refused') ?? '')

  let found = $state.raw<{ me: Me; ledger: Ledger; device: Enrolled | null } | null>()
  let trouble = $state.raw<unknown>(null)
  // A sign-in for an emergency comes back without the place in the address.
  let place = $state(location.hash.slice(1) || sessionStorage.getItem('place'))

  async function find(): Promise<void> {
    try {
      const me = await ask<Me>('me')
      const ledger = await Ledger.open()
      const device = await enrolled(ledger, me)
      if (place === 'new-device' && me.role && !device) return await enrol(ledger, me).then(find)
      found = { me, ledger, device }
      trouble = null
    } catch (error) {
      found = null
      trouble = error instanceof Declined && error.status === SIGNED_OUT ? null : error
    }
  }
  void find()

  // A device that waits for approval moves on by itself.
  $effect(() => {
    if (found?.device?.state !== 'waiting') return
    const timer = setTimeout(find, 1_500)
    return () => clearTimeout(timer)
  })

  function screensOf({ role, mayBreakGlass, isOperator, isEmergencyOnly }: Me): Record<string, string> {
    if (isEmergencyOnly && mayBreakGlass) return { emergency: told.nav.emergency }
    const practitioner = { ask: told.nav.ask, ...(CLINICIANS.includes(role ?? '') && { room: told.nav.room }), ...(mayBreakGlass && { emergency: told.nav.emergency }), confirm: told.nav.confirm }
    return {
      ...(role === 'clerk' && { desk: told.nav.desk }),
      ...(role && (role === 'auditor' ? OFFICER_SCREENS : practitioner)),
      ...(isOperator && { consortium: told.nav.consortium, devices: told.nav.devices }),
    }
  }

  function onhashchange() {
    place = location.hash.slice(1)
    sessionStorage.setItem('place', place)
    void find()
  }
</script>

<svelte:window {onhashchange} />

{#if found}
  {@const { me, ledger, device } = found}
  {@const screens = screensOf(me)}
  {@const screen = Object.keys(screens).find((one) => one === place) ?? Object.keys(screens)[0]}
  <Header links={screens} current={screen}>
    <strong>{me.name}</strong>
    <button class="quiet" onclick={() => post('sign-out').finally(find)}>{told.session.signOut}</button>
  </Header>
  <main class="wide">
    {#if me.isEmergencyOnly}<p class="note warning" role="status">{told.session.emergencyOnly}</p>{/if}
    {#key `${me.subject} ${screen}`}
      {#if !screen}
        <Title text={told.session.noRole} lead={REFUSALS.get('role')} />
      {:else if screen === 'consortium'}
        <Consortium examine={() => ask('doctor')} />
      {:else if screen === 'devices'}
        <Devices />
      {:else if screen === 'emergency' && device?.state !== 'approved' && device?.state !== 'shift'}
        <Shift {me} {ledger} {device} done={find} />
      {:else if device?.state === 'waiting'}
        <Title text={told.session.waiting} lead={told.session.tellCode} />
        <p class="sentence">{codeOf(hex(device.persona.account))}</p>
        <Job action={words.looked.renew} work={find} />
      {:else if device?.state !== 'approved' && device?.state !== 'shift'}
        <Title
          text={device?.state === 'ended' ? told.session.revoked : told.session.isNew}
          lead={told.session.newWhy}
        />
        <Job action={told.session.ask} work={() => enrol(ledger, me).then(find)} />
      {:else if screen === 'desk'}
        <Desk {me} {ledger} persona={device.persona} />
      {:else if screen === 'confirm'}
        <Confirm {me} {ledger} persona={device.persona} />
      {:else if screen === 'room'}
        <Room {me} {ledger} persona={device.persona} />
      {:else if screen === 'ask' || screen === 'emergency'}
        <Ask {me} {ledger} persona={device.persona} isEmergency={screen === 'emergency'} />
      {:else}
        <OfficerConsole {ledger} persona={device.persona} {screen} />
      {/if}
    {/key}
  </main>
{:else if found === null}
  <Header />
  <main>
    <Title text={told.session.title} lead={told.session.lead} />
    {#if trouble instanceof Declined || refusal}
      <p class="note error" role="alert">{trouble instanceof Declined ? trouble.message : refusal}</p>
    {:else if trouble}
      <Trouble error={trouble} again={find} />
    {/if}
    <!-- With `again`, the next person at this machine does not get the last one's session at the provider. -->
    <p class="actions"><button class="solid" onclick={() => location.assign('./staff/sign-in?again')}>{told.session.signIn}</button></p>
  </main>
{:else}
  <main><p role="status">{words.working}</p></main>
{/if}
