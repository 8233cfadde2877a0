/** What protocol version 4 stores beside a consent: a restriction's terms, or what a permission sets aside (p2pledger/health/consent/restrictions.py). */

import { type Permission } from './affairs'
import { type Bytes, demand, equal, utf8 } from './bytes'
import { type Value } from './codec'
import { type ActorKind } from './operations'
import { type Actor } from './readers'
import { type Row, bytes, maybe, row, text } from './rows'

export const RESTRICTIONS_VERSION = 4
const RESTRICTION_MARK = utf8('p2pl/restriction/1'.padEnd(32, '\0'))
const [RESTRICTION, PERMISSION] = [1, 2]

export interface Restriction {
  /** Empty: every reader. */
  readers: readonly Actor[]
  /** Empty: every purpose. */
  purposes: readonly string[]
  /** The whole chart, the visits with these handles, or a part that is described in another way. */
  records: 'all' | readonly Bytes[] | 'part'
  isDefaultOnly: boolean
  /** The permission that it was written together with. */
  madeWith?: Bytes | null
}

export const readActor = ([kind, handle]: Row): Actor => ({ kind: text(kind) as ActorKind, handle: bytes(handle) })

/** Read a `Restrict` operation. Its period and its condition are those of the consent that lists it. */
export function readRestriction([, , , , , , readers, purposes, parts, against, , madeWith]: Row): Restriction {
  const all = row(parts).map(row)
  const isOfVisits = (part: Row) => part.slice(0, 4).every((one) => one === null) && !row(part[4]).length && !row(part[5]).length && row(part[6]).length > 0
  return {
    readers: row(readers).map(row).map(readActor),
    purposes: row(purposes).map(text),
    records: !all.length ? 'all' : all.every(isOfVisits) ? all.flatMap((part) => row(part[6]).map(bytes)) : 'part',
    isDefaultOnly: against === 'default',
    madeWith: maybe(bytes, madeWith),
  }
}

/** Add a consent's proven detail, which is null if it has none. Throws ProofError for a restriction without its terms. */
export function withDetail(permission: Permission, detail: Value): Permission {
  const [kind, content] = detail === null ? [] : row(detail)
  if (kind === RESTRICTION) return { ...permission, restriction: readRestriction(row(content)) }
  demand(!permission.actors?.some((one) => equal(one, RESTRICTION_MARK)), 'a restriction without its terms')
  // The exceptions of a pure permission only list what it permits.
  return kind === PERMISSION ? { ...permission, isDenial: false, hasExceptions: false, setsAside: row(content).map(bytes) } : permission
}
