/** What a patient asks her hospital about the effect of her consents (p2pledger/records/wire/effects_wire.py). No answer is proven. */

import { type Permission } from './affairs'
import { type Bytes, demand, equal, hex } from './bytes'
import { type Value } from './codec'
import { sourceOf } from './decoding'
import { type Actor } from './readers'
import { type Row, bytes, row } from './rows'
import { type VaultLine, askVault } from './vault'
import * as wire from './wire/vault'
import { encodeDescribeEffects, encodeNameEssentials, encodeNameRecords, encodeNameVisits, encodePreviewEffects } from './wire/requests'

/** `ConsentRevoke` and `DefaultRestore`, which name an earlier consent. */
const ENDING: unknown[] = [21, 27]
const VISITS_MAX = 256

export type Extent = 'all' | 'some' | 'none'
/** Of the normal and of the sensitive records. */
export type Extents = readonly [Extent, Extent]

/** The staff who match all of these. `namedIn` is a consent whose readers the hospital does not know. */
export interface Audience { reader: Actor | null; organisation: Bytes | null; roles: readonly string[]; namedIn: Bytes | null }

export interface Sight {
  extents: Extents
  /** What is seen if no condition is met. */
  otherwise: Extents
  /** The permissions that open something. Null stands for the default policy. */
  through: readonly (Bytes | null)[]
  limitedBy: readonly Bytes[]
}

/** No purposes mean every purpose. `before` is set in a row of a preview that changes something. */
export interface Effect { audience: Audience; purposes: readonly string[]; sight: Sight; before: Sight | null }

/** An earlier consent, and the `Restrict` operations that make the chain enforce what it denies. */
export interface Conversion { consent: Bytes; operations: readonly Row[] }

export interface Overview { rows: Effect[]; hasUnknownReaders: boolean; signAgain: Conversion[]; replacingDefault: Bytes[] }

export interface Preview {
  changes: Effect[]
  hasUnknownReaders: boolean
  stillOpen: Effect[]
  /** The restrictions that close some of what the new permission opens. */
  obstacles: Bytes[]
  /** Null if it stays the same. */
  emergency: Permission['emergency'] | null
}

/** Operations that are not signed yet, and the salted names in them. */
export interface Draft { operations: readonly Value[]; openings?: readonly Value[] }

/** Return the ids of the consents that a draft would add. */
export const idsIn = ({ operations }: Draft): Bytes[] =>
  operations.map(row).flatMap(([kind, first]) => (ENDING.includes(kind) ? [] : [bytes(Array.isArray(first) ? first[1] : first)]))

/** Join the rows that differ only in their roles and reasons, because those readers see the same. */
export function joinRoles(rows: readonly Effect[]): Effect[] {
  const unique = <T extends Bytes | null>(ids: T[]) => [...new Map(ids.map((id) => [id && hex(id), id])).values()]
  // "Some records" can be different ones for different reasons.
  const seen = (one: Sight | null) => one && [one.extents, one.otherwise, one.extents.includes('some') && one.through]
  const alike = Map.groupBy(rows, ({ audience, purposes, sight, before }) => JSON.stringify([{ ...audience, roles: audience.roles.length > 0 }, purposes, seen(sight), sight.limitedBy, seen(before)]))
  return [...alike.values()].map((some) => {
    const first = some[0]!
    const [roles, through] = [some.flatMap((one) => one.audience.roles), unique(some.flatMap((one) => one.sight.through))]
    return { ...first, audience: { ...first.audience, roles }, sight: { ...first.sight, through } }
  })
}

/** Throws ProofError for anything but restrictions of this patient, so that a server cannot have her sign a permission. */
export function readConversion(pid: Bytes, { consentId, restrictions }: wire.Conversion): Conversion {
  demand(restrictions.every((one) => equal(one.pid, pid) && one.capacity === 'patient'), 'something else than a restriction')
  return { consent: consentId, operations: restrictions.map(sourceOf) }
}

/** `people` are the staff whom she has blocked. */
export async function fetchOverview(vault: VaultLine, pid: Bytes, people: readonly Bytes[]): Promise<Overview> {
  const { rows, hasUnknownReaders, signAgain, replacingDefault } = await askVault(vault, encodeDescribeEffects({ pid, people }), wire.decodeEffectsReply)
  return { rows, hasUnknownReaders, signAgain: signAgain.map((one) => readConversion(pid, one)), replacingDefault }
}

export async function fetchPreview(vault: VaultLine, pid: Bytes, people: readonly Bytes[], { operations, openings = [] }: Draft): Promise<Preview> {
  const { changes, hasUnknownReaders, stillOpen, obstacles, breakGlass } = await askVault(vault, encodePreviewEffects({ pid, operations, openings, people }), wire.decodePreviewReply)
  return { changes, hasUnknownReaders, stillOpen, obstacles, emergency: breakGlass }
}

/** Return the handles of the two classes that hold allergies and medicines. */
export async function fetchEssentialClasses(vault: VaultLine, pid: Bytes): Promise<Bytes[]> {
  const { classes } = await askVault(vault, encodeNameEssentials({ pid }), wire.decodeEssentialsReply)
  demand(classes.length === 2, 'other classes than allergies and medicines')
  return classes
}

/** Return the handles of each of these Encounters, and those of records whose visit is unclear. */
export async function fetchVisitHandles(vault: VaultLine, pid: Bytes, ids: readonly string[]): Promise<{ own: Bytes[]; unclear: Bytes[] }[]> {
  const found = []
  for (let at = 0; at < ids.length; at += VISITS_MAX) {
    const { visits, unclear } = await askVault(vault, encodeNameVisits({ pid, encounters: ids.slice(at, at + VISITS_MAX) }), wire.decodeVisitsReply)
    found.push(...visits.map((own) => ({ own, unclear })))
  }
  demand(found.length === ids.length && found.every((one) => one.own.length), 'a visit without its handle')
  return found
}

/** Return the handles of each of these records, given as `Type/id`. */
export async function fetchRecordHandles(vault: VaultLine, pid: Bytes, names: readonly string[]): Promise<Bytes[][]> {
  const found = []
  for (let at = 0; at < names.length; at += VISITS_MAX) {
    found.push(...(await askVault(vault, encodeNameRecords({ pid, records: names.slice(at, at + VISITS_MAX) }), wire.decodeRecordHandlesReply)).records)
  }
  demand(found.length === names.length, 'a record without its handles')
  return found
}
