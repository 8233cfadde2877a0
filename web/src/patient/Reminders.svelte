<!-- What a patient still has to do about her keys. It also delivers what a vault could not take at an earlier visit. -->
<script lang="ts">
  import { RESTRICTIONS_VERSION } from '../core/restrictions'
  import { forget, kept } from '../keep'
  import { type Ledger } from '../ledger'
  import { memberOf } from '../names'
  import { shown, words } from '../words'
  import { deliver } from './delivery'
  import Later from './Later.svelte'
  import { blocksMissingAt } from './missing-blocks'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'
  import { depositSpareKeys } from './spare-keys'

  const { ledger, person, next }: { ledger: Ledger; person: Person; next: () => void } = $props()
  const told = words.lost
  const load = () => Promise.all([kept('replacing'), kept('replaced'), kept('recoveryCode'), kept('backupDue')])
  let loading = $state.raw(load())
  const dismiss = (key: 'replacing' | 'replaced') => (loading = forget(key).then(load))

  /** Only a consent in the form of earlier releases can need signing again. The hospital says whether one does. */
  const hasOlderDenials = ({ view }: Patient) =>
    (view.version ?? 0) >= RESTRICTIONS_VERSION &&
    view.permissions.some((one) => (one.isDenial || one.hasExceptions || one.condition) && !(one.isRevoked || one.isBlock || one.restriction || one.setsAside))

  const served = new Set<Patient>()
  $effect(() => {
    for (const patient of person.patients.filter((one) => !served.has(one))) {
      served.add(patient)
      depositSpareKeys(patient).then(() => deliver(patient)).catch(console.warn)
    }
  })
</script>

{#each person.patients.filter(hasOlderDenials) as patient (patient.id)}
  <Later>{#snippet children({ SigningReminder })}<SigningReminder {person} {patient} />{/snippet}</Later>
{/each}
{#each person.patients.filter((one) => blocksMissingAt(one, person).length) as patient (patient.id)}
  <Later>{#snippet children({ BlockOffer })}<BlockOffer {person} {patient} />{/snippet}</Later>
{/each}
{#await loading then [replacing, replaced, waiting, isBackupDue]}
  {#if replacing || replaced || waiting || isBackupDue}
    <div class="reminders">
      {#if replacing}
        <Later>{#snippet children({ Replacing })}<Replacing {ledger} members={replacing} {next} />{/snippet}</Later>
        {#if !person.patients.some((one) => memberOf(replacing, one.persona.organisation))}
          <p class="actions"><button onclick={() => dismiss('replacing')}>{told.notThere}</button></p>
        {/if}
      {/if}
      {#if replaced}
        <div class="note success" role="status">
          <p><strong>{told.replaced(shown.list(replaced))}</strong> {told.afterwards}</p>
          <p class="actions"><button onclick={() => dismiss('replaced')}>{told.understood}</button></p>
        </div>
      {/if}
      {#if waiting}<p class="note info"><a href="#claim={waiting.typed}">{told.finishAt(waiting.hospital.name)}</a></p>{/if}
      {#if isBackupDue && (replaced || !replacing)}
        <p class="note {replaced ? 'warning' : 'info'}">{replaced ? words.backup.outdated : words.backup.due} <a href="#backup">{words.backup.title}</a></p>
      {/if}
    </div>
  {/if}
{/await}

<style>
  .reminders { margin-bottom: 1.5rem; }
</style>
