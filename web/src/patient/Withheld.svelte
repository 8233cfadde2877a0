<!-- Warns that a choice withholds allergies or medicines, and names them. Only her records can, so that needs her wallet. -->
<script lang="ts">
  import { untrack } from 'svelte'
  import { SvelteSet } from 'svelte/reactivity'
  import type { Section } from '../clinical/sections'
  import { type Bytes } from '../core/bytes'
  import { type Wallet } from '../core/keyring'
  import Trouble from '../parts/Trouble.svelte'
  import { consentWords } from './consent-words'
  import { type Patient } from './patient.svelte'
  import Unlock from './Unlock.svelte'
  import { type Essential, type Essentials, loadEssentials, loadKeepable } from './withheld'

  interface Props {
    patients: readonly Patient[]
    warning: string
    /** It returns undefined if the record does not say. */
    isWithheld: (one: Essential) => boolean | undefined
    /** If the screen has opened her records already. */
    wallet?: Wallet
    /** By default, those of allergies and medicines. */
    sections?: readonly Section[]
    /** If given, she can choose allergies and diagnoses that stay visible. It gets them with their handles. */
    keep?: (kept: [Essential, Bytes[]][]) => void
  }

  const { patients, warning, isWithheld, wallet, sections, keep }: Props = $props()
  const told = consentWords.essentials
  let loaded = $state.raw<Essentials>()
  let error = $state.raw<unknown>()
  const listable = $derived(patients.filter(({ ledger, persona }) => ledger.hasVault(persona.organisation)))
  let keepable = $state.raw<[Essential, Bytes[]][]>([])
  const ticked = new SvelteSet<Essential>()
  const offered = $derived(keepable.filter(([one]) => isWithheld(one) !== false))
  const nameOf = (one: Essential) => (one.isAllergy ? told.allergy : one.isDiagnosis ? told.diagnosis : told.medicine)(one.title)
  const namesOf = (verdict: boolean | undefined) => new Set(loaded?.found.filter((one) => isWithheld(one) === verdict && !ticked.has(one)).map(nameOf))
  const lists = $derived([{ lead: told.these, names: namesOf(true) }, { lead: told.perhaps, names: namesOf(undefined) }].filter((one) => one.names.size))

  async function load(opened: Wallet) {
    loaded = await loadEssentials(listable, opened, sections)
    if (keep) keepable = await loadKeepable(loaded.found)
  }

  $effect(() => keep?.(offered.filter(([one]) => ticked.has(one))))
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
{#if offered.length}
  <fieldset>
    <legend>{told.keep}</legend>
    <p class="soft">{told.kept}</p>
    {#each offered as [one] (one)}
      <label><input type="checkbox" checked={ticked.has(one)} onchange={() => ticked.delete(one) || ticked.add(one)} /> {nameOf(one)}</label>
    {/each}
  </fieldset>
{/if}

<style>
  ul { padding-inline-start: 1.25rem; list-style: disc; }
</style>
