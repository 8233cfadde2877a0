<!-- Around each screen of a registered patient: where to go, and what must be known wherever they are. -->
<script lang="ts">
  import { veto } from '../core/operations'
  import Form from '../parts/Form.svelte'
  import Trouble from '../parts/Trouble.svelte'
  import { shown, words } from '../words'
  import Allow from './Allow.svelte'
  import Claim from './Claim.svelte'
  import Device from './Device.svelte'
  import Earlier from './Earlier.svelte'
  import Emergency from './Emergency.svelte'
  import Help from './Help.svelte'
  import Looked from './Looked.svelte'
  import May from './May.svelte'
  import { type Patient } from './patient.svelte'
  import Proxy from './Proxy.svelte'
  import Records from './Records.svelte'
  import Servers from './Servers.svelte'
  import Trust from './Trust.svelte'

  const { patient, place, next }: { patient: Patient; place: string; next: () => void } = $props()
  const [OLD_MS, AHEAD_MS] = [600_000, 300_000]
  const screens = new Map(Object.entries({ may: May, allow: Allow, proxy: Proxy, records: Records, emergency: Emergency, trust: Trust }))
  const Screen = $derived(screens.get(place) ?? Looked)
  const { pid, provenMs, recovery, guardianship } = $derived(patient.view)
  const ageMs = $derived(patient.checkedMs - provenMs)
  const isDoubtful = $derived(patient.isLate || ageMs > OLD_MS || patient.trouble !== null)
</script>

<svelte:window ononline={patient.renew} />
<svelte:document onvisibilitychange={() => document.hidden || patient.renew()} />

<header>
  <strong>{patient.house.name}</strong>
  <nav>
    {#each Object.entries(words.nav) as [one, name] (one)}<a href="#{one}" aria-current={(place || 'looked') === one ? 'page' : undefined}>{name}</a>{/each}
  </nav>
</header>
<main>
  <div class="notices">
    <p class="soft" role="status">{patient.isChecking ? words.looked.checking : ''}</p>
    {#if patient.trouble}<Trouble error={patient.trouble} again={patient.renew} />{/if}
    {#if patient.trouble || ageMs > OLD_MS}
      <p class="note">{words.errors.old(shown.moment(provenMs))}</p>
    {:else if ageMs < -AHEAD_MS}
      <p class="note">{words.errors.clock}</p>
    {/if}
    {#if isDoubtful}<Servers ledger={patient.ledger} members={patient.view.members} own={patient.persona.organisation} again={patient.renew} />{/if}
    {#if guardianship?.frozenMs}<p class="note alarm">{words.errors.frozen} {words.may.until(shown.day(guardianship.frozenMs))}</p>{/if}
    <Earlier {patient} />
    {#if recovery}
      <div class="note alarm" role="alert">
        <p>{words.trust.moving(shown.moment(recovery.dueMs))}</p>
        {#if !recovery.isBeyondVeto}<Form action={words.trust.veto} work={() => patient.sign(veto(pid, recovery.id))} />{/if}
      </div>
    {/if}
  </div>
  {#if place === 'help'}<Help ledger={patient.ledger} />{:else if place === 'claim'}<Claim ledger={patient.ledger} {next} />{:else if place === 'device'}<Device {patient} {next} />{:else}<Screen {patient} />{/if}
</main>
