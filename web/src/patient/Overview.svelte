<!-- Who can see what at one hospital now, and what the upgrade to protocol version 4 has left for the patient to sign. -->
<script lang="ts">
  import { untrack } from 'svelte'
  import { hex } from '../core/bytes'
  import { type Overview, fetchOverview } from '../core/effects'
  import { restoreDefault } from '../core/restricting'
  import { type VaultLine } from '../core/vault'
  import { Latest } from '../parts/latest.svelte'
  import { words } from '../words'
  import At from './At.svelte'
  import { type ConsentNames } from './consent-names.svelte'
  import { consentWords } from './consent-words'
  import EffectRows from './EffectRows.svelte'
  import { type Patient } from './patient.svelte'
  import Preview from './Preview.svelte'
  import { consentOf, signConsents, standingOf } from './restricting'
  import SignAgain from './SignAgain.svelte'
  import Unlock from './Unlock.svelte'

  /** With `isReminder`, it shows only a link, and only if there is something to sign again. */
  const { names, patient, isReminder = false }: { names: ConsentNames; patient: Patient; isReminder?: boolean } = $props()
  const { now: told, again } = consentWords
  const overview = new Latest<Overview & { standing: string }>()
  let isRestoring = $state(false)

  $effect(() => {
    const [{ pid }, standing] = [patient.view, standingOf(patient)]
    const question = (vault: VaultLine) => fetchOverview(vault, pid, names.blockedPeople(patient))
    void untrack(() => overview.ask(async () => ({ ...(await patient.ledger.atVault(patient.persona, question)), standing })))
  })

  const replacing = $derived(overview.value?.replacingDefault.filter((id) => consentOf(patient, id)) ?? [])
  const draftOf = () => ({ operations: replacing.map(restoreDefault) })
</script>

{#if isReminder}
  {#if overview.value?.signAgain.length}<p class="note warning">{again.lead(patient.house.name)} <a href="#may">{again.title}</a></p>{/if}
{:else}
  {#each overview.value?.signAgain ?? [] as conversion (hex(conversion.consent))}<SignAgain {names} {patient} {conversion} />{/each}
  <section class="card" aria-busy={overview.isBusy}>
    <h2>{told.title} <At person={names.person} {patient} /></h2>
    <!-- An answer from before her last signature would be wrong. -->
    {#if overview.value === undefined || (overview.value && overview.value.standing !== standingOf(patient))}
      <p class="soft">{words.working}</p>
    {:else if overview.value === null}
      <p class="soft">{told.unknown(patient.house.name)}</p>
    {:else}
      {@const { rows, hasUnknownReaders } = overview.value}
      {#if rows.length}<EffectRows {names} {patient} {rows} />{:else}<p>{told.nobody}</p>{/if}
      {#if hasUnknownReaders}<p class="note warning">{told.unnamed(patient.house.name)}</p>{/if}
      <p class="soft small">{rows.length ? told.others : ''} {told.source}</p>
    {/if}
    {#if replacing.length && patient.view.policy !== 'closed'}
      <p class="note info">{again.replaced(patient.house.name)}</p>
      {#if isRestoring}
        <Preview {names} patients={[patient]} kind="restrict" {draftOf}>
          {#snippet children(choicesAt)}
            <Unlock action={again.restore} use={() => signConsents(patient, [...draftOf().operations, ...choicesAt(patient).operations])} />
          {/snippet}
        </Preview>
      {:else}
        <p class="actions"><button onclick={() => (isRestoring = true)}>{again.restore}</button></p>
      {/if}
    {/if}
  </section>
{/if}
