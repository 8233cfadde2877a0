/** What protocol version 4 stores beside a consent: a restriction's terms, or what a permission sets aside (p2pledger/health/consent/restrictions.py). */

import { type Permission } from './affairs'
import { type Bytes, demand, equal, utf8 } from './bytes'
import { type Value } from './codec'
import { sourceOf } from './decoding'
import { type Actor } from './readers'
import { maybe } from './rows'
import { type ChartPart, decodeConsentDetail, decodePermissionDetail, decodeRestrict, decodeRestrictionDetail } from './wire/state'

export const RESTRICTIONS_VERSION = 4
const RESTRICTION_MARK = utf8('p2pl/restriction/1'.padEnd(32, '\0'))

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

const isOfVisits = ({ compartments, labels, months, classes, records, authors, encounters }: ChartPart) =>
  [compartments, labels, months, classes].every((limit) => limit === null) && !records.length && !authors.length && encounters.length > 0

/** Read a `Restrict` operation. Its period and its condition are those of the consent that lists it. */
export function readRestriction(value: Value): Restriction {
  const { readers, purposes, parts, against, madeWith } = decodeRestrict(value)
  const records = !parts.length ? 'all' : parts.every(isOfVisits) ? parts.flatMap((part) => part.encounters) : 'part'
  return { readers, purposes, records, isDefaultOnly: against === 'default', madeWith }
}

/** Add a consent's proven detail, which is null if it has none. Throws ProofError for a restriction without its terms. */
export function withDetail(permission: Permission, detail: Value): Permission {
  const found = maybe(decodeConsentDetail, detail)
  if (found?.tag === decodeRestrictionDetail.tag) return { ...permission, restriction: readRestriction(sourceOf(found.terms)) }
  demand(!permission.actors?.some((one) => equal(one, RESTRICTION_MARK)), 'a restriction without its terms')
  // The exceptions of a pure permission only list what it permits.
  return found?.tag === decodePermissionDetail.tag ? { ...permission, isDenial: false, hasExceptions: false, setsAside: found.setsAside } : permission
}
