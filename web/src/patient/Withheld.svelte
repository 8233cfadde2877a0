<!-- Warns that a choice withholds allergies or medicines, and names them. Only her records can, so that needs her wallet. -->
<script lang="ts">
  import { untrack } from 'svelte'
  import type { Section } from '../clinical/sections'
  import { type Wallet } from '../core/keyring'
  import Trouble from '../parts/Trouble.svelte'
  import { consentWords } from './consent-words'
  import { type Patient } from './patient.svelte'
  import Unlock from './Unlock.svelte'
  import { type Essential, type Essentials, loadEssentials } from './withheld'

  interface Props {
    patients: readonly Patient[]
    warning: string
    /** It returns undefined if the record does not say. */
    isWithheld: (one: Essential) => boolean | undefined
    /** If the screen has opened her records already. */
    wallet?: Wallet
    /** By default, those of allergies and medicines. */
    sections?: readonly Section[]
  }

  const { patients, warning, isWithheld, wallet, sections }: Props = $props()
  const told = consentWords.essentials
  let loaded = $state.raw<Essentials>()
  let error = $state.raw<unknown>()
  const listable = $derived(patients.filter(({ ledger, persona }) => ledger.hasVault(persona.organisation)))
  const namesOf = (verdict: boolean | undefined) => new Set(loaded?.found.filter((one) => isWithheld(one) === verdict).map((one) => (one.isAllergy ? told.allergy : one.isDiagnosis ? told.diagnosis : told.medicine)(one.title)))
  const lists = $derived([{ lead: told.these, names: namesOf(true) }, { lead: told.perhaps, names: namesOf(undefined) }].filter((one) => one.names.size))

  async function load(opened: Wallet) {
    loaded = await loadEssentials(listable, opened, sections)
  }

  $effect(() => void (wallet && untrack(() => load(wallet).catch((failure) => (error = failure)))))
</script>

<div class="note warning">
  <p><strong>{warning}</strong> {told.danger}</p>
  <div aria-live="polite">
    {#each lists as { lead, names } (lead)}
      <p>{lead}</p>
      <ul>{#each names as name (name)}<li>{name}</li>{/each}</ul>
    {/each}
    {#if loaded && (loaded.hasGaps || listable.length < patients.length)}<p>{told.incomplete}</p>{:else if loaded && !lists.length}<p>{told.none}</p>{/if}
  </div>
  {#if error}<Trouble {error} />{:else if !loaded && !wallet && listable.length}<Unlock action={told.show} tone="plain" isFolded use={load} />{/if}
</div>

<style>
  ul { padding-inline-start: 1.25rem; list-style: disc; }
</style>
