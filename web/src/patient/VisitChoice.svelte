<!-- Which visits a patient hides. Only her records say which there are, so this needs an unlock. -->
<script lang="ts">
  import { type Bytes, equal } from '../core/bytes'
  import { type Wallet } from '../core/keyring'
  import Form from '../parts/Form.svelte'
  import { words } from '../words'
  import At from './At.svelte'
  import { type ConsentNames } from './consent-names.svelte'
  import { consentWords } from './consent-words'
  import { type Patient } from './patient.svelte'
  import Unlock from './Unlock.svelte'
  import { type PastVisit, VisitList, daysOf } from './visits'
  import { type Essential, ESSENTIALS } from './withheld'
  import Withheld from './Withheld.svelte'

  const { names, patients, pick }: { names: ConsentNames; patients: readonly Patient[]; pick: (visits: PastVisit[]) => void } = $props()
  const told = consentWords.visits
  const PAGE = 12
  const listable = $derived(patients.filter(({ ledger, persona }) => ledger.hasVault(persona.organisation)))
  const keyOf = (one: PastVisit) => `${one.patient.id} ${one.id}`

  let lists: VisitList[] = []
  let loaded = $state.raw<{ visits: PastVisit[]; hasMore: boolean; hasGaps: boolean }>()
  let opened = $state.raw<Wallet>()
  let count = $state(PAGE)
  let ticked = $state<Record<string, boolean>>({})
  let kept = $state.raw<[Essential, Bytes[]][]>([])
  const picked = $derived(loaded?.visits.filter((one) => ticked[keyOf(one)]) ?? [])
  /** A ticked visit stays in sight when older ones push it down. */
  const listed = $derived(loaded?.visits.filter((one, at) => at < count || ticked[keyOf(one)]) ?? [])

  async function load() {
    const visits = (await Promise.all(lists.map((one) => one.more()))).flat().sort((a, b) => b.start.localeCompare(a.start))
    names.visits = daysOf(visits)
    await Promise.all(listable.map((one) => names.keepVisits(one)))
    loaded = { visits, hasMore: lists.some((one) => one.hasMore), hasGaps: lists.some((one) => one.hasGaps) }
  }

  async function open(wallet: Wallet) {
    opened = wallet
    lists = listable.map((one) => new VisitList(one, wallet))
    await load()
  }

  async function showOlder() {
    if (loaded!.hasMore && count + PAGE > loaded!.visits.length) await load()
    count += PAGE
  }

  /** From a FHIR server, a visit that is not in the list can be a ward of one that is hidden. */
  function isWithheld({ patient, stored, visit, id, isDiagnosis, isLasting }: Essential): boolean | undefined {
    const hidden = picked.filter((one) => one.patient === patient)
    // Another visit may list it too, and then it stays visible.
    if (isDiagnosis && !visit && !isLasting && hidden.some((one) => one.diagnoses.includes(id ?? ''))) return undefined
    const handle = stored?.encounter?.handle
    if (stored) return handle !== undefined && hidden.some((one) => [...one.own, ...one.unclear].some((other) => equal(other, handle)))
    if (!visit || !hidden.length) return false
    return hidden.some((one) => one.id === visit) || (loaded!.visits.some((one) => one.patient === patient && one.id === visit) ? false : undefined)
  }

  const keptAt = (patient: Patient) => kept.flatMap(([one, handles]) => (one.patient === patient ? handles : []))

  $effect(() => pick(picked.map((one) => ({ ...one, kept: keptAt(one.patient) }))))
</script>

{#each patients.filter((one) => !listable.includes(one)) as one (one.id)}<p class="note warning">{told.unavailable(one.house.name)}</p>{/each}
{#if loaded}
  <fieldset>
    <legend>{told.which}</legend>
    {#each listed as one (keyOf(one))}
      <label>
        <input type="checkbox" bind:checked={ticked[keyOf(one)]} />
        <span>{one.day}{one.title && `: ${one.title}`} <At person={names.person} patient={one.patient} /></span>
      </label>
    {:else}
      {#if !loaded.hasMore}<p role="status">{told.none}</p>{/if}
    {/each}
  </fieldset>
  {#if loaded.hasMore || count < loaded.visits.length}<Form action={told.older} tone="plain" work={showOlder} />{/if}
  {#if loaded.hasGaps}<p class="note warning">{told.incomplete}</p>{/if}
  {#if picked.length}
    <p class="note info">{told.effect}</p>
    <Withheld patients={listable} warning={consentWords.essentials.ofVisit} {isWithheld} wallet={opened} sections={[...ESSENTIALS, 'problems']} keep={(some) => (kept = some)} />
  {/if}
  {#each listable.filter((patient) => patient.view.status?.merged.length && picked.some((one) => one.patient === patient)) as one (one.id)}
    <p class="note warning">{consentWords.restrict.merged(one.house.name)}</p>
  {/each}
{:else if listable.length}
  <Unlock action={words.records.fetch} use={open} />
{/if}
