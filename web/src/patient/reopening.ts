/** Reopening a merged record. The chain closes all of it if she hides a visit in another (p2pledger/judge/merged_charts.py). */

import { type Permission } from '../core/affairs'
import { type Bytes, equal, random } from '../core/bytes'
import { type Value } from '../core/codec'
import { permit } from '../core/restricting'
import { NEVER_MS } from '../core/rows'
import { encodeConsentGrant } from '../core/wire/operations'

/** Return the ids of the hidden visits that close a record, given her consents that have not ended. */
export function closedBy(open: readonly Permission[], pid: Bytes): Bytes[] {
  const setAside = open.filter((one) => equal(one.pid, pid) && one.isForAnybody).flatMap((one) => one.setsAside ?? [])
  const hidesVisit = ({ restriction: terms }: Permission) =>
    Array.isArray(terms?.records) && (!terms.purposes.length || terms.purposes.includes('TREAT'))
  const closing = open.filter((one) => !equal(one.pid, pid) && hidesVisit(one)).map((one) => one.consent)
  return closing.filter((id) => !setAside.some((other) => equal(other, id)))
}

/** Return the permission to treat by a merged record's normal entries. She signs for a claimed duplicate as its proxy. */
export function reopen(pid: Bytes, closing: readonly Bytes[]): Value {
  const terms = encodeConsentGrant({
    consentId: random(16),
    pid,
    capacity: 'proxy',
    base: 'permit',
    actorCommits: [],
    purposes: ['TREAT'],
    compartments: null,
    months: null,
    validFromMs: 0,
    validToMs: NEVER_MS,
    maxUses: 0,
    exceptions: [],
    btg: 'policy',
    docCommit: random(32), // It names no reader, so it has no card.
    evidenceCommit: random(32),
    labels: [],
    classes: null,
    records: [],
    authors: [],
    encounters: [],
    btgCommits: [],
  })
  return permit(terms, closing)
}
