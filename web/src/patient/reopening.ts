/**
 * The permissions that open what a hidden visit would close: an allergy that she keeps visible, or a merged record.
 * The chain closes all of that if she hides a visit in another (p2pledger/records/judge/merged_charts.py).
 */

import { type Permission } from '../core/affairs'
import { type Bytes, concat, equal, random } from '../core/bytes'
import { type Value } from '../core/codec'
import { sha256 } from '../core/crypto'
import { type Restricting, permit } from '../core/restricting'
import { NEVER_MS } from '../core/rows'
import { encodeConsentGrant } from '../core/wire/operations'

const RECORDS_MAX = 64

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
  return permit(forTreatment(pid, 'proxy', [], random(32)), closing)
}

/** Return the permissions for the records that these restrictions keep visible. The same arguments give the same bytes. */
export function keepVisible(pid: Bytes, wanted: readonly Restricting[], ids: readonly Bytes[]): Value[] {
  const records = wanted.find((one) => one.kept?.length)?.kept ?? [] // She makes one choice for all visits.
  const visits = ids.filter((_, at) => wanted[at]?.kept?.length)
  const permissions: Value[] = []
  for (let at = 0; at < records.length; at += RECORDS_MAX) {
    const some = records.slice(at, at + RECORDS_MAX)
    permissions.push(permit(forTreatment(pid, 'patient', some, concat(...visits, ...some)), visits))
  }
  return permissions
}

/** Return the terms that let anybody treat by normal records. An empty list of records stands for all. */
function forTreatment(pid: Bytes, capacity: 'patient' | 'proxy', records: Bytes[], seed: Bytes): Value {
  const drawn = sha256(seed)
  return encodeConsentGrant({
    consentId: drawn.subarray(0, 16),
    pid,
    capacity,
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
    docCommit: drawn, // It names no reader, so it has no card.
    evidenceCommit: drawn,
    labels: [],
    classes: null,
    records,
    authors: [],
    encounters: [],
    btgCommits: [],
  })
}
