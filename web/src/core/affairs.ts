/** What stands about a patient, read from proven values (p2pledger/health/watched_keys.py). */

import { type Bytes, demand, equal, u64 } from './bytes'
import { readRecoveryCode } from './claim'
import { pack } from './codec'
import { sha256 } from './crypto'
import { ENROLMENT_VERSION, type Status, readStatus } from './enrolment'
import { BLOCK_MARK } from './readers'
import { type Restriction } from './restrictions'
import { type Row, bytes, capped, maybe, number, row, text } from './rows'
import { type Condition, readCondition } from './templates'
import { type Values } from './values'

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

function readPermission([granted, , uses, revoked]: Row, paper: readonly Bytes[]): Permission {
  const [, consent, pid, capacity, base, actors, purposes, compartments, months, fromMs, toMs, most, exceptions, btg, document, , labels, classes, ...named] = row(granted)
  const isNarrower = [months, classes].some((limit) => limit !== null) || [exceptions, labels ?? [], ...named.slice(0, 3)].some((list) => row(list).length > 0)
  const isPart = isNarrower || compartments !== null
  return {
    compartments: isNarrower || compartments === null ? undefined : row(compartments).map(bytes),
    classCount: classes === null || labels !== null ? undefined : row(classes).length,
    pid: bytes(pid), isPaper: paper.some((id) => equal(id, bytes(consent))), hasExceptions: row(exceptions).length > 0,
    consent: bytes(consent), isDenial: base === 'deny', isForAnybody: row(actors).length === 0, isByProxy: capacity !== 'patient',
    isBlock: base === 'deny' && equal(bytes(document), BLOCK_MARK), actors: row(actors).map(bytes),
    extent: isPart ? 'part' : labels === null ? 'all' : 'plain', purposes: row(purposes).map(text),
    fromMs: capped(fromMs), toMs: capped(toMs), isRevoked: revoked !== null, isUsedUp: most !== 0 && number(uses) >= number(most),
    emergency: text(btg) as Permission['emergency'],
  }
}

function readProxy([terms, , isOwnChoice]: Row): Proxy {
  const [, , person, kind, powers, , toMs] = row(terms)
  return { person: bytes(person), powers: row(powers) as Proxy['powers'], toMs: capped(toMs), isOwnChoice: isOwnChoice === true, isParent: kind === 'parent' }
}

export function readDeletion([request, , , askedMs, dueMs, decided, holders, certified]: Row): Deletion {
  const [, id, pid, , , records] = row(request)
  const verdict = decided === null ? null : row(row(decided)[0])[2]
  const status = verdict === null ? 'requested' : verdict === 'refuse' ? 'refused' : row(certified).length === row(holders).length ? 'erased' : 'erasing'
  return { id: bytes(id), pid: bytes(pid), records: number(records), askedMs: number(askedMs), dueMs: capped(dueMs), status, isPartial: verdict === 'partial' }
}

/** A change of guardians takes effect by block time, unless the patient is frozen. */
export function readGuardianship([terms, , proposed, , , untilMs, isFrozen]: Row, timeMs: number): Guardianship {
  const frozenMs = isFrozen && timeMs < capped(untilMs) ? capped(untilMs) : null
  const changesMs = proposed === null ? null : Math.max(capped(row(proposed)[1]), frozenMs ?? 0)
  const hasChanged = changesMs !== null && changesMs <= timeMs
  const [, , needed, commitments, delayMs] = row(hasChanged ? row(proposed)[0] : terms)
  const newest = sha256(pack(row(proposed === null ? terms : row(proposed)[0])))
  return {
    needed: number(needed), count: row(commitments).length, commitments: row(commitments).map(bytes), delayMs: capped(delayMs),
    newest, changesMs: hasChanged ? null : changesMs, frozenMs,
  }
}

export const readRecovery = (id: Bytes, fields: Row): Recovery => ({ id, dueMs: capped(fields[4]), isBeyondVeto: fields[5] === true })

function readDeskRecovery(values: Values, pid: Bytes, account: Bytes): Affairs['deskRecovery'] {
  if (values.version < ENROLMENT_VERSION) return undefined
  const allowed = maybe(row, values.get('deskRecovery', pid))
  const code = allowed?.[0] ? readRecoveryCode(row(allowed[0])) : null
  return { isAllowed: allowed !== null, dueMs: code && equal(code.lostKey, account) && values.provenMs < code.expiresMs ? code.dueMs : null }
}

function readJointKey(values: Values): JointKey | null {
  const epoch = maybe(number, values.get('newestKey'))
  if (epoch === null) return null
  const [, , , commitments] = row(row(values.get('jointKey', u64(epoch)))[0])
  return { epoch, point: bytes(row(commitments)[0]) }
}

/** Throws ProofError where the pid is not that of this key, or a permission is left out. A merged duplicate has no key. */
export function readAffairs(values: Values, pid: Bytes, account: Bytes = new Uint8Array(32)): Affairs {
  demand(equal(bytes(row(values.get('identity', pid))[2]), account), 'the affairs of somebody else')
  const status = readStatus(values, pid)
  const permissions = values.all('consent', pid).map((one) => readPermission(one, status?.paper ?? []))
  demand(permissions.length === (maybe(row, values.get('consentCount', pid))?.[0] ?? 0), 'a permission is left out')
  for (const one of permissions) one.condition = readCondition(values, pid, one.consent)
  const { height, provenMs } = values
  const rules = row(values.get('rules'))
  const guarded = maybe(row, values.get('guardianship', pid))
  const pending = guarded && maybe(bytes, guarded[3])
  return {
    pid, status, height, provenMs, delayMinMs: capped(rules[8]), jointKey: readJointKey(values),
    version: values.version, deskRecovery: readDeskRecovery(values, pid, account),
    policy: rules[0] === 'all-normal' ? 'open' : rules[0] === 'basic-normal' ? 'treatment' : 'closed',
    permissions: permissions.sort((a, b) => b.fromMs - a.fromMs),
    proxies: values.all('proxy', pid).filter(([, , , ended]) => ended === null).map(readProxy).filter((one) => one.toMs > provenMs),
    deletions: values.all('erasure').map(readDeletion).filter((one) => equal(one.pid, pid)).sort((a, b) => b.askedMs - a.askedMs),
    guardianship: guarded && readGuardianship(guarded, provenMs),
    recovery: pending && readRecovery(pending, row(values.get('recovery', pending))),
  }
}
