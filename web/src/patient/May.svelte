<!-- One list of permissions, blocks and proxies across hospitals. What was given at several at once is one entry. -->
<script lang="ts">
  import { type Permission } from '../core/affairs'
  import { equal, hex } from '../core/bytes'
  import { endProxy, revoke } from '../core/operations'
  import { NEVER_MS } from '../core/rows'
  import { saveAs } from '../files'
  import { kept } from '../keep'
  import Form from '../parts/Form.svelte'
  import Title from '../parts/Title.svelte'
  import { shown, words } from '../words'
  import At from './At.svelte'
  import { type Shelves, extentOf } from './chart'
  import { sentenceOf } from './conditions'
  import { type Undelivered, deliver, undeliveredOf } from './granting'
  import Hospitals from './Hospitals.svelte'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'
  import { blocks, fetchReaderNames, knownReaders, loadStaffNames } from './readers'
  import { purposeOf, recordOf, shortId, who } from './sentences'
  import Unlock from './Unlock.svelte'
  import { type Given } from './view'

  interface Entry { patient: Patient; permission: Permission }

  const { person }: { person: Person } = $props()
  const told = words.may
  const readers = $derived(knownReaders(person))

  /** Both by the patient's id on this device. A vault that has not answered has the names null. */
  let stored = $state<Record<string, { given?: Record<string, Given>; shelves?: Shelves; undelivered: Record<string, Undelivered> }>>({})
  let fetched = $state<Record<string, Record<string, string> | null>>({})

  async function loadStored(patient: Patient) {
    stored[patient.id] = { given: await kept(`given/${patient.id}`), shelves: await kept(`shelves/${patient.id}`), undelivered: await undeliveredOf(patient) }
  }

  /** One request at a time, so that an older answer never replaces a newer one. */
  let asking = Promise.resolve()
  $effect(() => {
    const known = readers // It changes with each new view, and the names are then fetched again.
    for (const patient of person.patients) {
      void loadStored(patient)
      asking = asking.then(async () => {
        if (known !== readers) return
        fetched[patient.id] = await fetchReaderNames(patient, known).catch(() => fetched[patient.id] ?? null)
        await deliver(patient)
        await loadStored(patient)
      })
    }
  })

  const givenOf = ({ patient, permission }: Entry) => stored[patient.id]?.given?.[hex(permission.consent)]

  function nameOf({ patient, permission }: Entry): string | undefined {
    if (permission.isForAnybody) return told.anybody
    if (permission.isBlock) return readers.find((one) => blocks(permission, one))?.label
    return givenOf({ patient, permission })?.whom ?? fetched[patient.id]?.[hex(permission.consent)]
  }

  function termsOf({ patient, permission: one }: Entry): string {
    if (one.isDenial) return one.isBlock ? words.block.effect : told.denial
    return `${extentOf(one, stored[patient.id]?.shelves ?? {})} · ${shown.list(one.purposes.map(purposeOf))}`
  }

  /** By the ledger's time: a wrong clock must not hide the button. */
  const isOpen = ({ patient, permission: one }: Entry) => !one.isRevoked && !one.isUsedUp && one.toMs > patient.view.provenMs
  /** Ending such a consent can let more people in, so it needs an unlock, as granting does. */
  const restricts = (one: Permission) => one.isDenial || one.hasExceptions || one.emergency !== 'policy'
  /** Of a merged record that the patient has not claimed, only a plain paper consent can be ended. */
  const mayEnd = ({ patient: { view }, permission: one }: Entry) =>
    !recordOf(view, one.pid) || view.claimed?.some((pid) => equal(pid, one.pid)) || (!one.isDenial && !one.hasExceptions)
  const until = (ms: number) => (ms < NEVER_MS ? told.until(shown.moment(ms)) : told.endless)
  const usersOf = ({ patient, permission }: Entry) =>
    patient.view.lines.filter((line) => line.decision === 0 && line.consent && equal(line.consent, permission.consent)).map((line) => who(patient.view, line))

  function groupOf(entry: Entry): string {
    const { patient, permission: one } = entry
    const isUsual = nameOf(entry) && (one.isBlock || !restricts(one)) && !one.isPaper && !recordOf(patient.view, one.pid)
    return isUsual ? JSON.stringify([one.isBlock ? hex(one.actors![0]!) : nameOf(entry), termsOf(entry), one.toMs, one.condition]) : hex(one.consent)
  }

  /** An entry that is ended on this screen keeps its place, so that the patient sees what she has done. */
  const wasOpen = new Set<string>()
  const groups = $derived.by(() => {
    for (const entry of person.permissions.filter(isOpen)) wasOpen.add(hex(entry.permission.consent))
    const rank = ({ permission: one }: Entry) => (!wasOpen.has(hex(one.consent)) ? 2 : one.isDenial ? 0 : 1)
    const sorted = person.permissions.toSorted((a, b) => rank(a) - rank(b) || b.permission.fromMs - a.permission.fromMs)
    return [...Map.groupBy(sorted, groupOf).values()]
  })

  async function end(entries: readonly Entry[]) {
    const failures: unknown[] = []
    for (const { patient, permission } of entries) await patient.sign(revoke(permission.consent)).catch((error) => failures.push(error))
    if (failures.length) throw failures[0]
  }

  $effect(() => void loadStaffNames(person))
</script>

{#snippet delivery(entry: Entry)}
  {@const { patient: { id, ledger, house }, permission } = entry}
  {@const given = givenOf(entry)}
  {#if ledger.hasVault(house.organisation) && stored[id]?.undelivered[hex(permission.consent)]?.card}<p class="note warning">{words.allow.undelivered(house.name)}</p>{/if}
  {#if given}
    <details class="small">
      <summary>{told.file} <At {person} patient={entry.patient} /></summary>
      <button onclick={() => saveAs('permission.json', given.card)}>{words.allow.save}</button>
    </details>
  {/if}
{/snippet}

<Title text={told.title} lead={told.policies[person.patients[0]!.view.policy]} />
<p class="actions">
  <a class="button solid" href="#allow">{words.allow.title}</a>
  <a class="button" href="#block">{words.block.title}</a>
  <a class="button" href="#proxy">{words.proxy.title}</a>
</p>
{#each person.patients.filter((one) => fetched[one.id] === null) as one (one.id)}<p class="note warning">{told.namesMissing(one.house.name)}</p>{/each}
<ul class="cards">
  {#each person.proxies as { patient, proxy } (patient.id + hex(proxy.person))}
    <li>
      <h2>{told.proxy}</h2>
      <At {person} {patient} />
      <p>{proxy.powers.map((power) => told.powers[power]).join(' ')}</p>
      <p class="soft">{until(proxy.toMs)}</p>
      {#if proxy.isOwnChoice}<Form action={told.stop} tone="plain" work={() => patient.sign(endProxy(patient.view.pid, proxy.person))} />{/if}
    </li>
  {/each}
  {#each groups as entries (hex(entries[0]!.permission.consent))}
    {@const open = entries.filter(isOpen)}
    {@const first = open[0] ?? entries[0]!}
    {@const { patient, permission: one } = first}
    {@const users = entries.flatMap(usersOf)}
    <li class:over={!open.length}>
      <h2>{nameOf(first) ?? (patient.id in fetched ? told.unknown : words.working)}</h2>
      <p class="row">
        {#if one.isBlock && open.length}<span class="badge danger">{words.block.blocked}</span>{/if}
        {#each new Set((open.length ? open : entries).map((entry) => entry.patient)) as at (at.id)}<At {person} patient={at} />{/each}
      </p>
      {#if open.length || !one.isBlock}<p>{termsOf(first)}</p>{/if}
      {#if one.condition}<p>{words.policies.condition(sentenceOf(one.condition.template, one.condition.values))}</p>{/if}
      {#if open.length && one.condition?.template.status === 'retired'}<p class="note warning">{words.policies.retired}</p>{/if}
      {#if one.isPaper}
        <p>{words.history.recorded}{recordOf(patient.view, one.pid)}</p>
      {:else if recordOf(patient.view, one.pid)}
        <p>{words.history.duplicate(shortId(one.pid))}</p>
      {/if}
      {#if users.length}<p>{told.used(shown.list(users))}</p>{/if}
      <p class="soft" aria-live="polite">{open.length ? until(one.toMs) : one.isBlock ? words.block.lifted : one.isRevoked ? told.ended : told.over}</p>
      {#if open.length}
        {#if one.emergency !== 'policy'}<p>{words.emergency.rules[one.emergency]}</p>{/if}
        {#if mayEnd(first) && restricts(one)}
          <Unlock action={one.isBlock ? words.block.lift : one.isDenial ? told.lift : told.stop} tone="plain" isFolded use={() => end(open)} />
        {:else if mayEnd(first)}
          <Form action={told.stop} tone="plain" work={() => end(open)} />
        {/if}
        {#each open as entry (hex(entry.permission.consent))}{@render delivery(entry)}{/each}
      {/if}
    </li>
  {:else}
    <li class="over">{told.none}</li>
  {/each}
</ul>
<div class="limits"><Hospitals {person} /></div>
