/** What a patient asks her hospital about the effect of her consents (p2pledger/vault/effects_wire.py). No answer is proven. */

import { type Permission } from './affairs'
import { type Bytes, demand, equal, hex } from './bytes'
import { type Value } from './codec'
import { type Actor } from './readers'
import { RESTRICT } from './restricting'
import { readActor } from './restrictions'
import { type Row, bytes, maybe, row, text } from './rows'
import { type VaultLine } from './vault'

const KINDS = { describe: [184, 184], preview: [185, 185], visits: [186, 186], essentials: [187, 187] } as const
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

function readExtents(both: Row): Extents {
  demand(both.length === 2 && both.every((one) => one === 'all' || one === 'some' || one === 'none'), 'an unknown extent')
  return both as Extents
}

const readSight = ([extents, otherwise, through, limitedBy]: Row): Sight => ({
  extents: readExtents(row(extents)),
  otherwise: readExtents(row(otherwise)),
  through: row(through).map((one) => maybe(bytes, one)),
  limitedBy: row(limitedBy).map(bytes),
})

function readEffect([audience, purposes, sight, before]: Row): Effect {
  const [reader, organisation, roles, namedIn] = row(audience)
  return {
    audience: { reader: reader ? readActor(row(reader)) : null, organisation: maybe(bytes, organisation), roles: row(roles).map(text), namedIn: maybe(bytes, namedIn) },
    purposes: row(purposes).map(text),
    sight: readSight(row(sight)),
    before: before ? readSight(row(before)) : null,
  }
}

/** Throws ProofError for anything but restrictions of this patient, so that a server cannot have her sign a permission. */
export function readConversion(pid: Bytes, [consent, restrictions]: Row): Conversion {
  const operations = row(restrictions).map(row)
  demand(operations.every(([kind, , of, capacity]) => kind === RESTRICT && equal(bytes(of), pid) && capacity === 'patient'), 'something else than a restriction')
  return { consent: bytes(consent), operations }
}

/** `people` are the staff whom she has blocked. */
export async function fetchOverview(vault: VaultLine, pid: Bytes, people: readonly Bytes[]): Promise<Overview> {
  const [rows, hasUnknownReaders, signAgain, replacingDefault] = await vault.askVault(KINDS.describe, pid, people)
  return {
    rows: row(rows).map(row).map(readEffect),
    hasUnknownReaders: hasUnknownReaders === true,
    signAgain: row(signAgain).map((one) => readConversion(pid, row(one))),
    replacingDefault: row(replacingDefault).map(bytes),
  }
}

export async function fetchPreview(vault: VaultLine, pid: Bytes, people: readonly Bytes[], { operations, openings = [] }: Draft): Promise<Preview> {
  const [changes, hasUnknownReaders, stillOpen, obstacles, emergency] = await vault.askVault(KINDS.preview, pid, operations, openings, people)
  return {
    changes: row(changes).map(row).map(readEffect),
    hasUnknownReaders: hasUnknownReaders === true,
    stillOpen: row(stillOpen).map(row).map(readEffect),
    obstacles: row(obstacles).map(bytes),
    emergency: maybe(text, emergency) as Preview['emergency'],
  }
}

/** Return the handles of the two classes that hold allergies and medicines. */
export async function fetchEssentialClasses(vault: VaultLine, pid: Bytes): Promise<Bytes[]> {
  const classes = row((await vault.askVault(KINDS.essentials, pid))[0]).map(bytes)
  demand(classes.length === 2, 'other classes than allergies and medicines')
  return classes
}

/** Return the handles of each of these Encounters, and those of records whose visit is unclear. */
export async function fetchVisitHandles(vault: VaultLine, pid: Bytes, ids: readonly string[]): Promise<{ own: Bytes[]; unclear: Bytes[] }[]> {
  const found = []
  for (let at = 0; at < ids.length; at += VISITS_MAX) {
    const [visits, unclear] = await vault.askVault(KINDS.visits, pid, ids.slice(at, at + VISITS_MAX))
    found.push(...row(visits).map((own) => ({ own: row(own).map(bytes), unclear: row(unclear).map(bytes) })))
  }
  demand(found.length === ids.length && found.every((one) => one.own.length), 'a visit without its handle')
  return found
}
