<!-- Who can see what, and one list of permissions, restrictions and proxies across hospitals. What was given at several at once is one entry. -->
<script lang="ts">
  import { type Permission } from '../core/affairs'
  import { equal, hex } from '../core/bytes'
  import { NEVER_MS } from '../core/rows'
  import { saveAs } from '../files'
  import Title from '../parts/Title.svelte'
  import { shown, words } from '../words'
  import At from './At.svelte'
  import { sentenceOf } from './conditions'
  import { ConsentNames, restrictionOf } from './consent-names.svelte'
  import { consentWords } from './consent-words'
  import { deliver } from './delivery'
  import Ending from './Ending.svelte'
  import Hospitals from './Hospitals.svelte'
  import Overview from './Overview.svelte'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'
  import ProxyEntry from './ProxyEntry.svelte'
  import { loadStaffNames } from './readers'
  import Reopen from './Reopen.svelte'
  import { consentOf, hasRestrictions, isOpen as isOpenAt, listedAs, restricts, withSecondHalf } from './restricting'
  import { carerName, recordOf, shortId, who } from './sentences'

  interface Entry { patient: Patient; permission: Permission }

  const { person }: { person: Person } = $props()
  const told = words.may
  // svelte-ignore state_referenced_locally
  const names: ConsentNames = new ConsentNames(person).followVaults((patient) => deliver(patient).then(() => names.load(patient)))

  const givenOf = ({ patient, permission }: Entry) => names.stored[patient.id]?.given?.[hex(permission.consent)]
  const nameOf = ({ patient, permission }: Entry) => names.whom(patient, permission)
  const termsOf = ({ patient, permission }: Entry) => names.terms(patient, permission)
  const isOpen = ({ patient, permission }: Entry) => isOpenAt(patient, permission)
  const endingOf = (one: Permission) => (one.isBlock ? consentWords.block.lift : restrictionOf(one) ? consentWords.restrict.lift : one.isDenial ? told.lift : told.stop)
  /** The chain does not keep who ended a permission. */
  const stopped = $derived(person.proxies.some(({ proxy }) => proxy.powers.includes('consent')) || person.permissions.some((one) => one.permission.isByProxy) ? consentWords.carers.stopped : told.ended)
  const endOf = (one: Permission) => (one.isBlock ? consentWords.block.lifted : restrictionOf(one) ? consentWords.restrict.lifted : one.isRevoked ? stopped : told.over)
  /** The restriction that a permission's own condition stands for goes without saying. */
  const setAsideBy = ({ patient, permission }: Entry) =>
    (permission.setsAside ?? []).filter((id) => {
      const other = consentOf(patient, id)
      return !other || (isOpenAt(patient, other) && !(other.condition && other.restriction?.madeWith && equal(other.restriction.madeWith, permission.consent)))
    })
  /** Of a merged record that the patient has not claimed, only a plain paper consent can be ended. */
  const mayEnd = ({ patient: { view }, permission: one }: Entry) =>
    !recordOf(view, one.pid) || view.claimed?.some((pid) => equal(pid, one.pid)) || (!one.isDenial && !one.hasExceptions)
  const until = (ms: number) => (ms < NEVER_MS ? told.until(shown.moment(ms)) : told.endless)
  const usersOf = ({ patient, permission }: Entry) =>
    withSecondHalf(patient, permission).flatMap((one) => patient.view.lines.filter((line) => line.decision === 0 && line.consent && equal(line.consent, one.consent))).map((line) => who(patient.view, line))

  const isDefaultOff = ({ restriction: one, condition }: Permission) => one?.isDefaultOnly && one.records === 'all' && !one.readers.length && !one.purposes.length && !condition
  const hasDefaultOff = (patient: Patient) => patient.view.permissions.some((one) => isDefaultOff(one) && isOpenAt(patient, one) && one.fromMs <= patient.view.provenMs)

  function groupOf(entry: Entry): string {
    const { patient, permission: one } = entry
    const isPlainRestriction = one.isBlock || (one.restriction?.records === 'all' && !one.restriction.readers.length)
    const isUsual = nameOf(entry) && (isPlainRestriction || !restricts(one)) && !setAsideBy(entry).length && !one.isPaper && !recordOf(patient.view, one.pid)
    return isUsual ? JSON.stringify([one.isBlock ? hex(one.actors![0]!) : nameOf(entry), termsOf(entry), one.toMs, one.condition]) : hex(one.consent)
  }

  /** An entry that is ended on this screen keeps its place, so that the patient sees what she has done. */
  const wasOpen = new Set<string>()
  const groups = $derived.by(() => {
    for (const entry of person.permissions.filter(isOpen)) wasOpen.add(hex(entry.permission.consent))
    const rank = ({ permission: one }: Entry) => (!wasOpen.has(hex(one.consent)) ? 2 : one.isDenial ? 0 : 1)
    const sorted = person.permissions.filter((one) => listedAs(one.patient, one.permission) === one.permission).sort((a, b) => rank(a) - rank(b) || b.permission.fromMs - a.permission.fromMs)
    return [...Map.groupBy(sorted, groupOf).values()]
  })

  $effect(() => void loadStaffNames(person))
</script>

{#snippet delivery(entry: Entry)}
  {@const { patient: { id, ledger, house }, permission } = entry}
  {@const given = givenOf(entry)}
  {@const halves = withSecondHalf(entry.patient, permission)}
  {@const second = halves[1] && givenOf({ ...entry, permission: halves[1] })}
  {#if ledger.hasVault(house.organisation) && halves.some((one) => names.stored[id]?.undelivered[hex(one.consent)]?.card)}<p class="note warning">{words.allow.undelivered(house.name)}</p>{/if}
  {#if given}
    <details class="small">
      <summary>{told.file} <At {person} patient={entry.patient} /></summary>
      <button onclick={() => saveAs('permission.json', given.card)}>{words.allow.save}</button>
      {#if second}<button onclick={() => saveAs('permission-allergies-medicines.json', second.card)}>{consentWords.essentials.save}</button>{/if}
    </details>
  {/if}
{/snippet}

<Title text={told.title} lead={told.policies[person.patients.every(hasDefaultOff) ? 'closed' : person.patients[0]!.view.policy]} />
<p class="actions">
  <a class="button solid" href="#allow">{words.allow.title}</a>
  <a class="button" href="#restrict">{consentWords.restrict.title}</a>
  <a class="button" href="#block">{consentWords.block.title}</a>
  <a class="button" href="#proxy">{words.proxy.title}</a>
</p>
{#each person.patients.filter((one) => names.fetched[one.id] === null) as one (one.id)}<p class="note warning">{told.namesMissing(one.house.name)}</p>{/each}
{#each person.patients as patient (patient.id)}<Reopen {patient} /><Overview {names} {patient} />{/each}
<h2>{consentWords.now.entries}</h2>
<ul class="cards">
  {#each person.proxies as { patient, proxy } (patient.id + hex(proxy.person))}
    <ProxyEntry {person} {patient} {proxy} until={until(proxy.toMs)} />
  {/each}
  {#each groups as entries (hex(entries[0]!.permission.consent))}
    {@const open = entries.filter(isOpen)}
    {@const first = open[0] ?? entries[0]!}
    {@const { patient, permission: one } = first}
    {@const users = entries.flatMap(usersOf)}
    <li class:over={!open.length}>
      <h2>{nameOf(first) ?? (patient.id in names.fetched ? told.unknown : words.working)}</h2>
      <p class="row">
        {#if one.isBlock && open.length}<span class="badge danger">{consentWords.block.blocked}</span>{/if}
        {#if restrictionOf(one) && open.length}<span class="badge danger">{consentWords.restrict.badge}</span>{/if}
        {#each new Set((open.length ? open : entries).map((entry) => entry.patient)) as at (at.id)}<At {person} patient={at} />{/each}
      </p>
      {#if open.length || !one.isBlock}<p>{termsOf(first)}</p>{/if}
      {#if one.condition && !one.restriction}<p>{words.policies.condition(sentenceOf(one.condition.template, one.condition.values))}</p>{/if}
      {#if open.length && one.condition?.template.status === 'retired'}<p class="note warning">{one.restriction ? consentWords.restrict.retired : words.policies.retired}</p>{/if}
      {#if one.isByProxy && !one.isPaper}<p>{consentWords.carers.signedBy(carerName(patient.view, one.signer))}</p>{/if}
      {#if open.length && one.isByProxy && !one.isDenial && one.extent !== 'plain' && hasRestrictions(patient)}<p>{consentWords.proxy.theirPermission}</p>{/if}
      {#if one.isPaper}
        <p>{words.history.recorded}{recordOf(patient.view, one.pid)}</p>
      {:else if recordOf(patient.view, one.pid)}
        <p>{words.history.duplicate(shortId(one.pid))}</p>
      {/if}
      {#if users.length}<p>{told.used(shown.list(users))}</p>{/if}
      <p class="soft" aria-live="polite">{open.length ? until(one.toMs) : endOf(one)}</p>
      {#if open.length}
        {#if one.emergency !== 'policy'}<p>{words.emergency.rules[one.emergency]}</p>{/if}
        {#each setAsideBy(first) as id (hex(id))}<p>{consentWords.terms.setsAside(names.denial(patient, id))}</p>{/each}
        {#if mayEnd(first)}<Ending {names} entries={open} action={endingOf(one)} />{/if}
        {#each open as entry (hex(entry.permission.consent))}{@render delivery(entry)}{/each}
      {/if}
    </li>
  {:else}
    {#if !person.proxies.length}<li class="over">{told.none}</li>{/if}
  {/each}
</ul>
<div class="limits"><Hospitals {person} /></div>
