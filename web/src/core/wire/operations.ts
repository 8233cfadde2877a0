// Written by `python -m web.generate_wire` from the Python records. Do not edit.

import type { Bytes } from '../bytes'
import type { Value } from '../codec'

/** `p2pledger.health.access.break_glass.BtgReview` */
export const encodeBtgReview = (fields: {
  accessId: Bytes
  verdict: 'justified' | 'unclear' | 'unjustified'
  noteCommit: Bytes
}): Value[] => [31, fields.accessId, fields.verdict, fields.noteCommit]

/** `p2pledger.health.consent.blocks.ReaderBlock` */
export const encodeReaderBlock = (fields: {
  consentId: Bytes
  pid: Bytes
  capacity: 'guardian' | 'patient' | 'proxy'
  kind: 'group' | 'organisation' | 'person'
  handle: Bytes
  validToMs: number
}): Value[] => [85, fields.consentId, fields.pid, fields.capacity, fields.kind, fields.handle, fields.validToMs]

/** `p2pledger.health.consent.contracts.ConsentGrant` */
export const encodeConsentGrant = (fields: {
  consentId: Bytes
  pid: Bytes
  capacity: 'guardian' | 'patient' | 'proxy'
  base: 'deny' | 'permit'
  actorCommits: ReadonlyArray<Bytes>
  purposes: ReadonlyArray<string>
  compartments: ReadonlyArray<Bytes> | null
  months: Value | null
  validFromMs: number
  validToMs: number
  maxUses: number
  exceptions: ReadonlyArray<Value>
  btg: 'named' | 'never' | 'policy'
  docCommit: Bytes
  evidenceCommit: Bytes
  labels?: ReadonlyArray<Bytes> | null
  classes?: ReadonlyArray<Bytes> | null
  records?: ReadonlyArray<Bytes>
  authors?: ReadonlyArray<Bytes>
  encounters?: ReadonlyArray<Bytes>
  btgCommits?: ReadonlyArray<Bytes>
}): Value[] => [20, fields.consentId, fields.pid, fields.capacity, fields.base, fields.actorCommits, fields.purposes, fields.compartments, fields.months, fields.validFromMs, fields.validToMs, fields.maxUses, fields.exceptions, fields.btg, fields.docCommit, fields.evidenceCommit, fields.labels ?? null, fields.classes ?? null, fields.records ?? [], fields.authors ?? [], fields.encounters ?? [], fields.btgCommits ?? []]

/** `p2pledger.health.consent.contracts.ConsentRevoke` */
export const encodeConsentRevoke = (fields: {
  consentId: Bytes
  reason: 'error' | 'expired' | 'other' | 'superseded' | 'withdrawn'
}): Value[] => [21, fields.consentId, fields.reason]

/** `p2pledger.health.consent.proxies.ProxyGrant` */
export const encodeProxyGrant = (fields: {
  pid: Bytes
  proxy: Bytes
  kind: 'attorney' | 'guardian' | 'parent'
  powers: ReadonlyArray<'consent' | 'erase' | 'read'>
  validFromMs: number
  validToMs: number
  evidenceCommit: Bytes
}): Value[] => [22, fields.pid, fields.proxy, fields.kind, fields.powers, fields.validFromMs, fields.validToMs, fields.evidenceCommit]

/** `p2pledger.health.consent.proxies.ProxyRevoke` */
export const encodeProxyRevoke = (fields: {
  pid: Bytes
  proxy: Bytes
}): Value[] => [23, fields.pid, fields.proxy]

/** `p2pledger.health.consent.proxy_limits.ProxyLimit` */
export const encodeProxyLimit = (fields: {
  pid: Bytes
  proxy: Bytes
  sensitive: 'default' | 'included' | 'withheld'
}): Value[] => [28, fields.pid, fields.proxy, fields.sensitive]

/** `p2pledger.health.enrolment.claims.PatientClaim` */
export const encodePatientClaim = (fields: {
  pid: Bytes
  box: Bytes
  wrappedBox: Bytes
}): Value[] => [66, fields.pid, fields.box, fields.wrappedBox]

/** `p2pledger.health.enrolment.desk_recovery.DeskRecoverySet` */
export const encodeDeskRecoverySet = (fields: {
  pid: Bytes
  isAllowed: boolean
}): Value[] => [86, fields.pid, fields.isAllowed]

/** `p2pledger.health.enrolment.desk_recovery.PatientReclaim` */
export const encodePatientReclaim = (fields: {
  pid: Bytes
  box: Bytes
}): Value[] => [88, fields.pid, fields.box]

/** `p2pledger.health.enrolment.merges.PatientSeparate` */
export const encodePatientSeparate = (fields: {
  pid: Bytes
  other: Bytes
}): Value[] => [68, fields.pid, fields.other]

/** `p2pledger.health.identity.directory.IdentityRegister` */
export const encodeIdentityRegister = (fields: {
  did: Bytes
  kind: 'auditor' | 'device' | 'patient' | 'practitioner' | 'researcher' | 'service'
  key: Bytes
  box: Bytes
  organisation: Bytes
  attestationCommit: Bytes
}): Value[] => [2, fields.did, fields.kind, fields.key, fields.box, fields.organisation, fields.attestationCommit]

/** `p2pledger.health.identity.directory.KeyRotate` */
export const encodeKeyRotate = (fields: {
  did: Bytes
  key: Bytes
  box: Bytes
}): Value[] => [3, fields.did, fields.key, fields.box]

/** `p2pledger.health.identity.guardian_state.RecoveryVeto` */
export const encodeRecoveryVeto = (fields: {
  pid: Bytes
  recovery: Bytes
}): Value[] => [52, fields.pid, fields.recovery]

/** `p2pledger.health.identity.guardian_state.RecoveryFinalize` */
export const encodeRecoveryFinalize = (fields: {
  pid: Bytes
  recovery: Bytes
}): Value[] => [53, fields.pid, fields.recovery]

/** `p2pledger.health.policies.conditions.ConsentGrantIf` */
export const encodeConsentGrantIf = (fields: {
  terms: Value
  condition: Value
}): Value[] => [118, fields.terms, fields.condition]
