/** Puts consents into words. The chain has only commitments and handles, so the names come from this device and the vaults. */

import { type Permission } from '../core/affairs'
import { type Bytes, equal, hex, unhex } from '../core/bytes'
import { type Audience } from '../core/effects'
import { type Actor, isPersonalGroup, roleHandle } from '../core/readers'
import { type Restriction } from '../core/restrictions'
import { type Condition } from '../core/templates'
import { keep, kept } from '../keep'
import { memberOf } from '../names'
import { shown, words } from '../words'
import { type Shelves, extentOf } from './chart'
import { sentenceOf } from './conditions'
import { consentWords } from './consent-words'
import { type Undelivered, undeliveredOf } from './delivery'
import { firstHalfOf } from './essentials'
import { type Patient } from './patient.svelte'
import { type Person } from './person.svelte'
import { type ListedReader, type NamedActor, blocks, fetchReaderNames, knownReaders } from './readers'
import { consentOf, withSecondHalf } from './restricting'
import { purposeOf } from './sentences'
import { type Given } from './view'

/** The day of each visit, by its handles. Those of records whose visit is unclear have an empty text. */
export type VisitDays = Record<string, string>
interface Stored { given?: Record<string, Given>; shelves?: Shelves; visits?: VisitDays; undelivered: Record<string, Undelivered> }

const told = consentWords.terms
const roleNames: Record<string, string> = words.entry.roles

export const purposesText = (purposes: readonly string[]): string => (purposes.length ? shown.list(purposes.map(purposeOf)) : told.anyPurpose)

/** An objection in the form of earlier releases reads like a restriction. */
export function restrictionOf(one: Permission): Restriction | undefined {
  const isObjection = one.isDenial && one.isForAnybody && !one.hasExceptions
  return one.restriction ?? (isObjection ? { readers: [], purposes: one.purposes, records: one.extent === 'part' ? 'part' : 'all', isDefaultOnly: false } : undefined)
}

/** The default policy is for the clinical roles (p2pledger/health/consent/evaluator.py), so rows often list just those, or the rest. */
function rolesText(roles: readonly string[]): string[] {
  const clinical = ['physician', 'nurse', 'pharmacist', 'paramedic', 'therapist']
  const others = Object.keys(roleNames).filter((role) => !clinical.includes(role))
  const has = (some: string[]) => some.every((role) => roles.includes(role))
  if (has(clinical) && has(others)) return []
  const listed = (some: string[], name: string) => (has(some) ? [name] : some.filter((role) => roles.includes(role)).map((role) => roleNames[role]!))
  return [...listed(clinical, consentWords.row.clinical), ...listed(others, consentWords.row.nonClinical), ...roles.filter((role) => !(role in roleNames))]
}

function actorIn({ whom, card }: Given): NamedActor {
  const { kind, handle } = JSON.parse(card).actor
  return { kind, handle: unhex(handle), name: whom }
}

export class ConsentNames {
  readonly readers: ListedReader[]
  /** Both by the patient's id on this device. A vault that has not answered has the names null. */
  stored = $state<Record<string, Stored>>({})
  fetched = $state<Record<string, Record<string, NamedActor> | null>>({})
  /** What the screen itself knows: the visits in an open list, and the reader in a QR code. */
  visits = $state.raw<VisitDays>({})
  guests = $state.raw<readonly NamedActor[]>([])

  /** Create it while a component initialises. It then follows the person's views. */
  constructor(readonly person: Person) {
    this.readers = $derived(knownReaders(person))
    $effect(() => {
      for (const patient of person.patients) {
        void patient.view
        void this.load(patient)
      }
    })
  }

  async load(patient: Patient): Promise<void> {
    const { id } = patient
    const [given, shelves, visits, undelivered] = await Promise.all([kept(`given/${id}`), kept(`shelves/${id}`), kept(`visits/${id}`), undeliveredOf(patient)])
    this.stored[id] = { given, shelves, visits, undelivered }
  }

  /** Also ask the vaults whom the permissions from other devices name, and call `after` each answer. */
  followVaults(after?: (patient: Patient) => Promise<void>): this {
    let asking = Promise.resolve() // One request at a time, so that an older answer never replaces a newer one.
    $effect(() => {
      const known = this.readers // It changes with each new view, and the names are then fetched again.
      for (const patient of this.person.patients) {
        asking = asking.then(async () => {
          if (known !== this.readers) return
          this.fetched[patient.id] = await fetchReaderNames(patient, known).catch(() => this.fetched[patient.id] ?? null)
          await after?.(patient)
        })
      }
    })
    return this
  }

  /** Store the days of those visits in `visits` that the patient has hidden. The device keeps no others. */
  async keepVisits(patient: Patient): Promise<void> {
    const hidden = patient.view.permissions.flatMap(({ restriction }) => (typeof restriction?.records === 'object' ? restriction.records.map(hex) : []))
    const days = Object.entries(this.visits).filter(([handle]) => hidden.includes(handle))
    if (days.length) await keep(`visits/${patient.id}`, { ...(await kept(`visits/${patient.id}`)), ...Object.fromEntries(days) })
  }

  /** The staff in her logs whom she has blocked at this hospital. */
  blockedPeople({ view }: Patient): Bytes[] {
    return this.readers.filter((reader) => reader.kind === 'person' && view.permissions.some((one) => !one.isRevoked && blocks(one, reader))).map((one) => one.handle)
  }

  private actors({ id }: Patient): NamedActor[] {
    const listed = this.readers.map(({ kind, handle, label }) => ({ kind, handle, name: label }))
    return [...this.guests, ...listed, ...Object.values(this.stored[id]?.given ?? {}).map(actorIn), ...Object.values(this.fetched[id] ?? {})]
  }

  actor(patient: Patient, { kind, handle }: Actor): string {
    if (kind === 'role') return Object.entries(roleNames).find(([role]) => equal(roleHandle(role), handle))?.[1] ?? words.may.unknown
    const employer = kind === 'group' && patient.view.members.find((one) => isPersonalGroup(handle, one.organisation))
    return this.actors(patient).find((one) => one.kind === kind && equal(one.handle, handle))?.name ?? (employer ? words.looked.somebody(employer.name) : words.may.unknown)
  }

  private actorList(patient: Patient, actors: readonly Actor[]): string {
    return actors.length ? shown.list(actors.map((one) => this.actor(patient, one))) : words.may.anybody
  }

  blocked(patient: Patient, block: Permission): NamedActor | undefined {
    return this.actors(patient).find((actor) => blocks(block, actor))
  }

  /** Whom a consent is for, or undefined while that is unknown. */
  whom(patient: Patient, one: Permission): string | undefined {
    if (one.restriction) return this.actorList(patient, one.restriction.readers)
    if (one.isForAnybody) return words.may.anybody
    if (one.isBlock) return this.blocked(patient, one)?.name
    const id = hex(one.consent)
    return this.stored[patient.id]?.given?.[id]?.whom ?? this.fetched[patient.id]?.[id]?.name
  }

  audience(patient: Patient, { reader, organisation, roles, namedIn }: Audience): string {
    const consent = namedIn && consentOf(patient, namedIn)
    const house = organisation && words.allow.house(memberOf(patient.view.members, organisation)?.name ?? '?')
    const name = reader ? this.actor(patient, reader) : namedIn ? ((consent && this.whom(patient, consent)) ?? words.may.unknown) : (house ?? words.may.anybody)
    // A person's name includes their employer. The members of another group can work anywhere.
    const isShared = reader?.kind === 'group' && organisation && !isPersonalGroup(reader.handle, organisation)
    const details = [...(isShared ? [house] : []), ...rolesText(roles)]
    if (details.length && !reader && !namedIn && !house) return details.join(', ').replace(/^./, (first) => first.toUpperCase())
    return details.length ? `${name} (${details.join(', ')})` : name
  }

  records({ id }: Patient, { records }: Restriction): string {
    if (typeof records === 'string') return records === 'all' ? told.chart : words.extents.part
    const days = records.map((handle) => this.visits[hex(handle)] ?? this.stored[id]?.visits?.[hex(handle)])
    return days.includes(undefined) || !days.some(Boolean) ? told.someVisits : shown.list(days.filter(Boolean).map((day) => told.visit(day!)))
  }

  private restrictionTerms(patient: Patient, restriction: Restriction, condition?: Condition | null): string {
    const why = purposesText(restriction.purposes)
    if (condition && !restriction.isDefaultOnly) return told.conditional(why, sentenceOf(condition.template, condition.values))
    const terms = (restriction.isDefaultOnly ? told.defaultOff : told.closed)(this.records(patient, restriction), why)
    return condition ? `${terms} ${words.policies.condition(sentenceOf(condition.template, condition.values))}` : terms
  }

  /** What a consent says, without its readers. */
  terms(patient: Patient, one: Permission): string {
    const restriction = restrictionOf(one)
    if (restriction) return this.restrictionTerms(patient, restriction, one.condition)
    if (one.isDenial) return one.isBlock ? consentWords.block.effect : words.may.denial
    const { usual, alone } = consentWords.essentials
    const extent = withSecondHalf(patient, one).length > 1 ? usual : firstHalfOf(patient.view.permissions, one) ? alone : extentOf(one, this.stored[patient.id]?.shelves ?? {})
    return `${extent} · ${purposesText(one.purposes)}`
  }

  /** A restriction that she is about to sign, with its readers. */
  restriction(patient: Patient, restriction: Restriction, condition?: Condition | null): string {
    return told.named(this.actorList(patient, restriction.readers), this.restrictionTerms(patient, restriction, condition))
  }

  /** What the consent with this id denies, with its readers. */
  denial(patient: Patient, id: Bytes): string {
    const one = consentOf(patient, id)
    if (!one) return told.elsewhere // It is under a merged record that has its own wallet.
    const whom = this.whom(patient, one) ?? words.may.unknown
    return one.isDenial ? told.named(whom, this.terms(patient, one)) : told.limitsOf(whom)
  }

  /** A permission, or else the default policy, as the reason for an access. */
  basis(patient: Patient, id: Bytes | null): string {
    const one = id && consentOf(patient, id)
    return id ? told.permission((one && this.whom(patient, one)) ?? words.may.unknown) : consentWords.row.default
  }
}
