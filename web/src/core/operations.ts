/** What people sign: operations, and the transaction that carries them (p2pledger/chain/transaction.py). */

import { type Bytes, compare, concat, hex, random, utf8 } from './bytes'
import { type Value, pack } from './codec'
import { sha256, tagged } from './crypto'
import { type Persona, type Signer } from './keyring'
import * as wire from './wire/operations'

export interface Compartment { handle: Bytes; name: string | null }
export type ActorKind = 'person' | 'organisation' | 'role' | 'group'
export type RevokeReason = 'withdrawn' | 'error' | 'expired' | 'superseded' | 'other'

/** All that is random in a consent comes from the caller: so a test can give what Python's test gives. */
export interface Chance { consentId: Bytes; actorSalt: Bytes; cardSalt: Bytes }

export const chance = (): Chance => ({ consentId: random(16), actorSalt: random(32), cardSalt: random(32) })

export interface Consent {
  reader: Bytes
  kind: ActorKind
  compartments: readonly Compartment[]
  purposes: readonly string[]
  fromMs: number
  toMs: number
  /** It leaves out every record that has a sensitive label. */
  isPlain?: boolean
  classes?: readonly Bytes[]
  /** Set if somebody else signs for the patient. */
  capacity?: 'proxy' | 'guardian'
}

export const commit = (salt: Bytes, type: string, data: Bytes): Bytes => sha256(concat(utf8('p2pl/c1'), salt, utf8(type), data))

/** JSON as Python's json.dumps(…, indent=1) spells it: ASCII only. */
export const pythonJson = (document: unknown): string =>
  JSON.stringify(document, null, 1).replace(/[\u007f-\uffff]/g, (one) => '\\u' + one.charCodeAt(0).toString(16).padStart(4, '0')) + '\n'

const EVIDENCE = utf8("signed with the patient's own key")

/** The operation, and the consent card that the reader gets; the chain holds the card's commitment. */
export function grant(patient: Persona, wanted: Consent, drawn: Chance): { operation: Value; card: string } {
  const compartments = [...wanted.compartments].sort((a, b) => compare(a.handle, b.handle))
  const card = pythonJson({
    format: 'p2pledger/consent-card/1',
    consent: hex(drawn.consentId),
    pid: hex(patient.did),
    custodian: hex(patient.organisation),
    actor: { kind: wanted.kind, handle: hex(wanted.reader), salt: hex(drawn.actorSalt) },
    purposes: wanted.purposes,
    compartments: compartments.map((one) => ({ handle: hex(one.handle), name: one.name })),
    valid_from_ms: wanted.fromMs,
    valid_to_ms: wanted.toMs,
    salt: hex(drawn.cardSalt),
  })
  const actor = tagged('p2pl/actor/1', pack([drawn.actorSalt, wanted.kind, wanted.reader]))
  const handles = compartments.length ? compartments.map((one) => one.handle) : null
  const operation: Value = wire.encodeConsentGrant({
    consentId: drawn.consentId, pid: patient.did, capacity: wanted.capacity ?? 'patient', base: 'permit',
    actorCommits: [actor], purposes: wanted.purposes, compartments: handles, months: null,
    validFromMs: wanted.fromMs, validToMs: wanted.toMs, maxUses: 0, exceptions: [], btg: 'policy',
    docCommit: commit(drawn.cardSalt, 'application/json', utf8(card)),
    evidenceCommit: commit(drawn.cardSalt, 'application/octet-stream', EVIDENCE),
    labels: wanted.isPlain ? [] : null, classes: wanted.classes ?? null, records: [], authors: [], encounters: [], btgCommits: [],
  })
  return { operation, card }
}

export const withCondition = (granted: Value, template: string, settings: readonly number[]): Value => wire.encodeConsentGrantIf({ terms: granted, condition: [template, settings] })
export const revoke = (consentId: Bytes, reason: RevokeReason = 'withdrawn'): Value => wire.encodeConsentRevoke({ consentId, reason })
export const nameProxy = (pid: Bytes, proxy: Bytes, powers: readonly ('read' | 'consent' | 'erase')[], fromMs: number, toMs: number): Value =>
  wire.encodeProxyGrant({ pid, proxy, kind: 'attorney', powers, validFromMs: fromMs, validToMs: toMs, evidenceCommit: commit(random(32), 'application/octet-stream', EVIDENCE) })
export const limitProxy = (pid: Bytes, proxy: Bytes, sensitive: 'withheld' | 'default'): Value => wire.encodeProxyLimit({ pid, proxy, sensitive })
export const endProxy = (pid: Bytes, proxy: Bytes): Value => wire.encodeProxyRevoke({ pid, proxy })
export const rotateKey = (pid: Bytes, { account, box }: Persona): Value => wire.encodeKeyRotate({ did: pid, key: account, box })
export const veto = (pid: Bytes, recovery: Bytes): Value => wire.encodeRecoveryVeto({ pid, recovery })
export const finishRecovery = (pid: Bytes, recovery: Bytes): Value => wire.encodeRecoveryFinalize({ pid, recovery })

export type Verdict = 'justified' | 'unjustified' | 'unclear'
export const review = (access: Bytes, verdict: Verdict, salt: Bytes, note: string): Value => wire.encodeBtgReview({ accessId: access, verdict, noteCommit: commit(salt, 'text/plain', utf8(note)) })

interface Body { id: Bytes; body: Bytes; inner: Bytes }

export function bodyOf(chain: Bytes, sender: Signer, nonce: number, expiresMs: number, operations: readonly Value[], cosigners: readonly Bytes[]): Body {
  const inner = pack(operations)
  const body = pack(['p2pl/tx/1', chain, sender.account, nonce, expiresMs, cosigners, sha256(inner)])
  return { id: sha256(body), body, inner }
}

/** The wire bytes of a transaction, and the id by which its receipt names it. */
export async function transaction(chain: Bytes, sender: Signer, nonce: number, expiresMs: number, operations: readonly Value[], cosigners: readonly Signer[] = []): Promise<{ id: Bytes; data: Bytes }> {
  const { id, body, inner } = bodyOf(chain, sender, nonce, expiresMs, operations, cosigners.map((one) => one.account))
  return { id, data: pack([await Promise.all([sender, ...cosigners].map((one) => one.sign(body))), body, inner]) }
}

/** A registration for the organisation to sign, as `p2pledger portal admit` reads it (p2pledger/portal/registration_requests.py). */
export async function slip(chain: Bytes, person: Persona, kind: 'patient' | 'auditor' | 'practitioner', expiresMs: number, cosigner: Bytes): Promise<string> {
  const operation = wire.encodeIdentityRegister({ did: person.did, kind, key: person.account, box: person.box, organisation: person.organisation, attestationCommit: random(32) })
  const { body, inner } = bodyOf(chain, person, 1, expiresMs, [operation], [cosigner])
  return hex(pack([await person.sign(body), body, inner])).toUpperCase() // QR codes pack capitals tighter
}
