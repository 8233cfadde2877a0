/** What stands about a patient, read from proven values (p2pledger/health/watched_keys.py). */

import { type Bytes, demand, equal, u64 } from './bytes'
import { type Value, pack } from './codec'
import { sha256 } from './crypto'
import { sourceOf } from './decoding'
import { ENROLMENT_VERSION, type Status, readStatus } from './enrolment'
import { BLOCK_MARK } from './readers'
import { type Restriction } from './restrictions'
import { capped, maybe, number } from './rows'
import { type Condition, readCondition } from './templates'
import { type Values } from './values'
import * as state from './wire/state'

export interface Permission {
  consent: Bytes
  pid: Bytes
  /** Whether the hospital recorded it from a paper form. */
  isPaper: boolean
  hasExceptions: boolean
  /** It forbids, or permits only in exceptions: ending it may let more people in. */
  isDenial: boolean
  isForAnybody: boolean
  isByProxy?: boolean
  /** From protocol version 4 on: the proxy who signed it. */
  signer?: Bytes
  /** Like `actors`, the commitments to its readers, it is missing in a view that an earlier release has kept. */
  isBlock?: boolean
  actors?: readonly Bytes[]
  extent: 'all' | 'plain' | 'part'
  /** Where nothing else makes it a part. */
  compartments?: readonly Bytes[]
  /** How many classes of records it is limited to, if it opens their sensitive records too. */
  classCount?: number
  purposes: readonly string[]
  fromMs: number
  toMs: number
  isRevoked: boolean
  isUsedUp: boolean
  condition?: Condition
  /** From protocol version 4 on: the terms if this is a restriction, or what it sets aside if it is a pure permission. */
  restriction?: Restriction
  setsAside?: readonly Bytes[]
  emergency: 'policy' | 'named' | 'never'
}
export interface Proxy { person: Bytes; powers: readonly ('consent' | 'read' | 'erase')[]; toMs: number; isOwnChoice: boolean; isParent?: boolean; limit?: ProxyLimit }
/** From protocol version 4 on (p2pledger/health/consent/proxy_limits.py). `fromMs` is when the powers begin to leave out sensitive records, if ever. */
export interface ProxyLimit { fromMs: number | null; reason?: 'withheld' | 'merged' | 'age' }
export interface Deletion {
  id: Bytes
  pid: Bytes
  records: number
  askedMs: number
  dueMs: number
  status: 'requested' | 'refused' | 'erasing' | 'erased'
  isPartial: boolean
}
export interface Guardianship {
  needed: number
  count: number
  commitments: readonly Bytes[]
  delayMs: number
  /** SHA-256 of the terms that were named last, which hold from `changesMs` on. */
  newest: Bytes
  changesMs: number | null
  frozenMs: number | null
}
export interface Recovery { id: Bytes; dueMs: number; isBeyondVeto: boolean }
export interface JointKey { epoch: number; point: Bytes }

export interface Affairs {
  pid: Bytes
  height: number
  provenMs: number
  /** What holds without any permission. */
  policy: 'closed' | 'treatment' | 'open'
  delayMinMs: number
  jointKey: JointKey | null
  permissions: readonly Permission[]
  proxies: readonly Proxy[]
  deletions: readonly Deletion[]
  guardianship: Guardianship | null
  recovery: Recovery | null
  status: Status | null
  /** The protocol version. It is missing in a view that an earlier release has kept. */
  version?: number
  /** Missing before protocol version 3. `dueMs` is set while a code from the desk can replace this key. */
  deskRecovery?: { isAllowed: boolean; dueMs: number | null }
}

export function readPermission({ terms, uses, revoked }: state.Consent, paper: readonly Bytes[]): Permission {
  const { consentId: consent, compartments, labels, classes, exceptions, actorCommits: actors, maxUses } = terms
  const isNarrower = terms.months !== null || classes !== null || [exceptions, labels ?? [], terms.records, terms.authors, terms.encounters].some((list) => list.length > 0)
  const isPart = isNarrower || compartments !== null
  return {
    compartments: isNarrower || compartments === null ? undefined : compartments,
    classCount: classes === null || labels !== null ? undefined : classes.length,
    pid: terms.pid, isPaper: paper.some((id) => equal(id, consent)), hasExceptions: exceptions.length > 0,
    consent, isDenial: terms.base === 'deny', isForAnybody: actors.length === 0, isByProxy: terms.capacity !== 'patient',
    isBlock: terms.base === 'deny' && equal(terms.docCommit, BLOCK_MARK), actors,
    extent: isPart ? 'part' : labels === null ? 'all' : 'plain', purposes: terms.purposes,
    fromMs: capped(terms.validFromMs), toMs: capped(terms.validToMs), isRevoked: revoked !== null, isUsedUp: maxUses !== 0 && uses >= maxUses,
    emergency: terms.btg,
  }
}

function readProxy({ terms, isByPatient }: state.Proxy): Proxy {
  return { person: terms.proxy, powers: terms.powers, toMs: capped(terms.validToMs), isOwnChoice: isByPatient, isParent: terms.kind === 'parent' }
}

export function readDeletion(value: Value): Deletion {
  const { request, requestedMs, dueMs, decided, holders, certified } = state.decodeErasure(value)
  const verdict = decided && decided.terms.verdict
  const status = verdict === null ? 'requested' : verdict === 'refuse' ? 'refused' : certified.length === holders.length ? 'erased' : 'erasing'
  return { id: request.eraseId, pid: request.pid, records: request.nRecords, askedMs: requestedMs, dueMs: capped(dueMs), status, isPartial: verdict === 'partial' }
}

/** A change of guardians takes effect by block time, unless the patient is frozen. */
export function readGuardianship(value: Value, timeMs: number): Guardianship {
  const { terms, proposed, frozenMs: untilMs, isFrozen } = state.decodeGuardianship(value)
  const frozenMs = isFrozen && timeMs < capped(untilMs) ? capped(untilMs) : null
  const changesMs = proposed === null ? null : Math.max(capped(proposed.fromMs), frozenMs ?? 0)
  const hasChanged = changesMs !== null && changesMs <= timeMs
  const { threshold, guardians, delayMs } = proposed && hasChanged ? proposed.terms : terms
  const newest = sha256(pack(sourceOf(proposed?.terms ?? terms)))
  return {
    needed: threshold, count: guardians.length, commitments: guardians, delayMs: capped(delayMs),
    newest, changesMs: hasChanged ? null : changesMs, frozenMs,
  }
}

export function readRecovery(id: Bytes, value: Value): Recovery {
  const { dueMs, isBeyondVeto } = state.decodePatientRecovery(value)
  return { id, dueMs: capped(dueMs), isBeyondVeto }
}

function readDeskRecovery(values: Values, pid: Bytes, account: Bytes): Affairs['deskRecovery'] {
  if (values.version < ENROLMENT_VERSION) return undefined
  const allowed = maybe(state.decodeDeskRecovery, values.get('deskRecovery', pid))
  const code = allowed?.pending
  return { isAllowed: allowed !== null, dueMs: code && equal(code.lostKey, account) && values.provenMs < code.expiresMs ? capped(code.dueMs) : null }
}

function readJointKey(values: Values): JointKey | null {
  const epoch = maybe(number, values.get('newestKey'))
  if (epoch === null) return null
  return { epoch, point: state.decodeActiveKey(values.get('jointKey', u64(epoch))).key.commitments[0]! }
}

/** Throws ProofError where the pid is not that of this key, or a permission is left out. A merged duplicate has no key. */
export function readAffairs(values: Values, pid: Bytes, account: Bytes = new Uint8Array(32)): Affairs {
  demand(equal(state.decodeIdentity(values.get('identity', pid)).key, account), 'the affairs of somebody else')
  const status = readStatus(values, pid)
  const permissions = values.all('consent', pid).map((one) => readPermission(state.decodeConsent(one), status?.paper ?? []))
  demand(permissions.length === (maybe(state.decodeConsentTotals, values.get('consentCount', pid))?.count ?? 0), 'a permission is left out')
  for (const one of permissions) one.condition = readCondition(values, pid, one.consent)
  const { height, provenMs } = values
  const rules = state.decodeHealthParameters(values.get('rules'))
  const guarded = values.get('guardianship', pid)
  const pending = guarded === null ? null : state.decodeGuardianship(guarded).pending
  return {
    pid, status, height, provenMs, delayMinMs: capped(rules.recoveryDelayMinMs), jointKey: readJointKey(values),
    version: values.version, deskRecovery: readDeskRecovery(values, pid, account),
    policy: rules.defaultPolicy === 'all-normal' ? 'open' : rules.defaultPolicy === 'basic-normal' ? 'treatment' : 'closed',
    permissions: permissions.sort((a, b) => b.fromMs - a.fromMs),
    proxies: values.all('proxy', pid).map(state.decodeProxy).filter(({ ended }) => ended === null).map(readProxy).filter((one) => one.toMs > provenMs),
    deletions: values.all('erasure').map(readDeletion).filter((one) => equal(one.pid, pid)).sort((a, b) => b.askedMs - a.askedMs),
    guardianship: guarded === null ? null : readGuardianship(guarded, provenMs),
    recovery: pending && readRecovery(pending, values.get('recovery', pending)),
  }
}
