<!-- What a patient must know about one hospital, whichever screen is open. -->
<script lang="ts">
  import { allowDeskRecovery } from '../core/claim'
  import { veto } from '../core/operations'
  import { kept } from '../keep'
  import Trouble from '../parts/Trouble.svelte'
  import { shown, words } from '../words'
  import Later from './Later.svelte'
  import { type Patient } from './patient.svelte'
  import Servers from './Servers.svelte'
  import Unlock from './Unlock.svelte'

  const { patient, isNamed }: { patient: Patient; isNamed: boolean } = $props()
  const [OLD_MS, AHEAD_MS] = [600_000, 300_000]
  const { pid, provenMs, recovery, guardianship, deskRecovery } = $derived(patient.view)
  const ageMs = $derived(patient.checkedMs - provenMs)
  const isDoubtful = $derived(patient.isLate || ageMs > OLD_MS || patient.trouble !== null)
  const hasLostCondition = $derived(patient.view.permissions.some((one) => one.condition?.template.status === 'retired' && !one.restriction && !one.isRevoked && !one.isUsedUp && one.toMs > provenMs))
  const about = $derived(isNamed ? `${patient.house.name}: ` : '')
</script>

{#if patient.trouble}<Trouble error={patient.trouble} again={patient.renew} {about} />{/if}
{#if patient.trouble || ageMs > OLD_MS}
  <p class="note warning">{about}{words.errors.old(shown.moment(provenMs))}</p>
{:else if ageMs < -AHEAD_MS}
  <p class="note warning">{words.errors.clock}</p>
{/if}
{#if isDoubtful}<Servers ledger={patient.ledger} members={patient.view.members} own={patient.persona.organisation} again={patient.renew} />{/if}
{#if guardianship?.frozenMs}<p class="note alarm">{about}{words.errors.frozen} {words.may.until(shown.day(guardianship.frozenMs))}</p>{/if}
{#if hasLostCondition}<p class="note warning">{about}{words.policies.notice} <a href="#may">{words.may.title}</a></p>{/if}
{#await kept(`escrow/${patient.id}`) then escrow}{#if escrow}<Later>{#snippet children({ Earlier })}<Earlier {patient} />{/snippet}</Later>{/if}{/await}
{#if deskRecovery?.dueMs}
  <div class="note alarm" role="alert">
    <p>{about}{words.device.deskMoving(shown.moment(deskRecovery.dueMs))}</p>
    <Unlock action={words.device.veto} tone="danger" isFolded use={() => patient.sign(allowDeskRecovery(pid, true))} />
  </div>
{/if}
{#if recovery}
  <div class="note alarm" role="alert">
    <p>{about}{words.device.moving(shown.moment(recovery.dueMs))}</p>
    {#if !recovery.isBeyondVeto}<Unlock action={words.device.veto} tone="danger" isFolded use={() => patient.sign(veto(pid, recovery.id))} />{/if}
  </div>
{/if}
