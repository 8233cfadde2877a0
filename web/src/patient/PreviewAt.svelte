<!-- What signing would change at one hospital and what would stay open, with the choices that follow from that. -->
<script lang="ts">
  import { untrack } from 'svelte'
  import { type Permission } from '../core/affairs'
  import { type Bytes, hex } from '../core/bytes'
  import { pack } from '../core/codec'
  import { type Draft, type Effect, type Preview, fetchPreview, idsIn } from '../core/effects'
  import { type VaultLine } from '../core/vault'
  import { Latest } from '../parts/latest.svelte'
  import { words } from '../words'
  import At from './At.svelte'
  import { closingsOf } from './closing'
  import { type ConsentNames } from './consent-names.svelte'
  import { consentWords } from './consent-words'
  import EffectRows from './EffectRows.svelte'
  import { type Patient } from './patient.svelte'
  import { type Choices, type Signing, consentOf, hasRestrictions, isOpen, standingOf } from './restricting'

  interface Props {
    names: ConsentNames
    patient: Patient
    kind: Signing
    exception?: string
    isBrief?: boolean
    draftOf: (setsAside: readonly Bytes[]) => Draft
    choose: (choices: Choices) => void
    onAnswer: () => void
  }

  type Answer = Preview & { drafted: Bytes[] }

  const { names, patient, kind, exception, isBrief, draftOf, choose, onAnswer }: Props = $props()
  const told = consentWords.preview
  /** The draft as it stands gives the choices, so that they stay in place. The one with her choices gives the effect. */
  const [plain, chosen] = [new Latest<Answer>(), new Latest<Answer>()]
  let ticked = $state<Record<string, boolean>>({})
  const closings = $derived(closingsOf(names, patient, plain.value?.stillOpen ?? [], kind === 'end'))

  const denies = (one: Permission) => isOpen(patient, one) && (one.isDenial || one.hasExceptions) && !one.restriction?.isDefaultOnly
  /** Without the hospital's answer, any restriction could be in the way. */
  const obstacles = $derived(
    kind !== 'grant' ? [] : plain.value === null ? patient.view.permissions.filter(denies).map((one) => one.consent) : (plain.value?.obstacles ?? []),
  )
  const maySetAside = (id: Bytes) => hasRestrictions(patient) && consentOf(patient, id) !== undefined
  const closed = $derived(closings.filter((one) => ticked[one.key]))
  const choices: Choices = $derived({
    setsAside: obstacles.filter((id) => ticked[hex(id)]),
    operations: closed.flatMap((one) => one.operations),
    isRestricting: closed.some((one) => one.isRestricting),
  })
  const hasChosen = $derived(choices.setsAside.length + closed.length > 0)
  const result = $derived(hasChosen ? chosen : plain)

  /** A restriction that she sets aside still holds against other ways in, but naming it here would suggest that it limits this one. */
  const withoutSetAside = (row: Effect): Effect => ({ ...row, sight: { ...row.sight, limitedBy: row.sight.limitedBy.filter((id) => !ticked[hex(id)]) } })

  function withChoices(): Draft {
    const draft = draftOf(choices.setsAside)
    return { ...draft, operations: [...draft.operations, ...choices.operations] }
  }

  // Compared as text, so that a new view with the same consents asks nothing.
  const plainKey = $derived(standingOf(patient) + hex(pack(draftOf([]).operations)))
  const chosenKey = $derived(hasChosen ? plainKey + [...choices.setsAside.map(hex), ...closed.map((one) => one.key)].join() : '')

  function ask(latest: Latest<Answer>, draft: Draft) {
    const question = (vault: VaultLine) => fetchPreview(vault, patient.view.pid, names.blockedPeople(patient), draft)
    return latest.ask(async () => ({ ...(await patient.ledger.atVault(patient.persona, question)), drafted: idsIn(draft) }))
  }

  $effect(() => void (plainKey && untrack(() => ask(plain, draftOf([])))))
  $effect(() => void (chosenKey && untrack(() => ask(chosen, withChoices()))))
  $effect(() => {
    const made = choices
    untrack(() => choose(made))
  })
  $effect(() => void (plain.isBusy || untrack(onAnswer)))
</script>

{#snippet effect()}
  <div aria-live="polite">
    {#if result.isBusy}
      <p class="soft">{told.checking}</p>
    {:else if !result.value}
      <p class="soft">{told.unknown(patient.house.name)}</p>
    {:else}
      {@const { changes, stillOpen, emergency, hasUnknownReaders, drafted } = result.value}
      {#if changes.length && exception && !hasChosen && !patient.view.status?.merged.length}<p>{told.except(exception)}</p>
      {:else if changes.length}<EffectRows {names} {patient} rows={changes.map(withoutSetAside)} {drafted} isChange />{:else}<p>{kind === 'convert' ? consentWords.again.same : told.nothing}</p>{/if}
      {#if emergency}<p class="note warning">{told.emergency(words.emergency.rules[emergency])}</p>{/if}
      {#if stillOpen.length}
        <div class="note warning"><p><strong>{told.open}</strong></p><EffectRows {names} {patient} rows={stillOpen} {drafted} /></div>
      {/if}
      {#if hasUnknownReaders}<p class="soft small">{consentWords.now.unnamed(patient.house.name)}</p>{/if}
    {/if}
  </div>
  {#if closings.length}
    <fieldset>
      <legend>{told.close}</legend>
      {#each closings as { key, label } (key)}<label><input type="checkbox" bind:checked={ticked[key]} /> {label}</label>{/each}
    </fieldset>
    {#if choices.isRestricting}<p class="soft small">{consentWords.restrict.public}</p>{/if}
  {/if}
{/snippet}

{#snippet restrictions()}
  {#if obstacles.length}
    <fieldset>
      <legend>{told.obstacles}</legend>
      {#if obstacles.some(maySetAside)}<p class="soft">{told.setAside}</p>{/if}
      {#each obstacles as id (hex(id))}
        {#if maySetAside(id)}
          <label><input type="checkbox" bind:checked={ticked[hex(id)]} /> {names.denial(patient, id)}</label>
        {:else}
          <p>{names.denial(patient, id)}</p>
        {/if}
      {/each}
    </fieldset>
  {/if}
{/snippet}

{#if isBrief && !plain.value?.emergency}
  <details aria-busy={result.isBusy}><summary>{told.title} <At person={names.person} {patient} /></summary>{@render effect()}</details>
  {@render restrictions()}
{:else}
  <section class="card" aria-busy={result.isBusy}>
    <p class="row"><strong>{told.title}</strong> <At person={names.person} {patient} /></p>
    {@render effect()}
    {@render restrictions()}
  </section>
{/if}

<style>
  fieldset { margin-top: 1rem; }
  /* Inside an entry of the list, a second frame would leave a phone too little width. */
  :global(li) > section { padding-inline: 0; border-width: 1px 0 0; border-radius: 0; }
</style>
