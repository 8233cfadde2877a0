// Written by `python -m web.generate_wire` from the Python records. Do not edit.

import { type Bytes } from '../bytes'
import { boolean, bytes16, bytes32, integer, list, nullable, oneOf, record, tagged, tuple, union } from '../decoding'
import { row, text, type Row } from '../rows'

/** `p2pledger.health.parameters.HealthParameters` */
export interface HealthParameters {
  defaultPolicy: 'all-normal' | 'basic-normal' | 'break-glass-only' | 'deny'
  breakGlassReviewMs: number
  breakGlassWindowMs: number
  breakGlassAlarmUses: number
  breakGlassAlarmPermille: number
  refusalsWindowMs: number
  refusalsMax: number
  eraseDecisionMs: number
  recoveryDelayMinMs: number
  recoveryLongMs: number
  freezeMaxMs: number
}
export const decodeHealthParameters = record<HealthParameters>({
  defaultPolicy: oneOf('all-normal', 'basic-normal', 'break-glass-only', 'deny'),
  breakGlassReviewMs: integer,
  breakGlassWindowMs: integer,
  breakGlassAlarmUses: integer,
  breakGlassAlarmPermille: integer,
  refusalsWindowMs: integer,
  refusalsMax: integer,
  eraseDecisionMs: integer,
  recoveryDelayMinMs: integer,
  recoveryLongMs: integer,
  freezeMaxMs: integer,
})

/** `p2pledger.health.identity.directory.Organisation` */
export interface Organisation {
  id: Bytes
  name: string
  kind: 'agency' | 'hospital' | 'insurer' | 'manufacturer' | 'pharmacy' | 'research'
  account: Bytes
  box: Bytes
  isActive: boolean
  periods: number
}
export const decodeOrganisation = record<Organisation>({
  id: bytes16,
  name: text,
  kind: oneOf('agency', 'hospital', 'insurer', 'manufacturer', 'pharmacy', 'research'),
  account: bytes32,
  box: bytes32,
  isActive: boolean,
  periods: integer,
})

/** `p2pledger.health.identity.directory.Identity` */
export interface Identity {
  did: Bytes
  kind: 'auditor' | 'device' | 'patient' | 'practitioner' | 'researcher' | 'service'
  key: Bytes
  box: Bytes
  organisation: Bytes
  attestationCommit: Bytes
  isSuspended: boolean
  registered: number
  periods: number
  revoked: number | null
}
export const decodeIdentity = record<Identity>({
  did: bytes16,
  kind: oneOf('auditor', 'device', 'patient', 'practitioner', 'researcher', 'service'),
  key: bytes32,
  box: bytes32,
  organisation: bytes16,
  attestationCommit: bytes32,
  isSuspended: boolean,
  registered: integer,
  periods: integer,
  revoked: nullable(integer),
})

/** `p2pledger.health.identity.directory.KeyOwner` */
export interface KeyOwner {
  kind: 'identity' | 'organisation'
  id: Bytes
  retired: number | null
}
export const decodeKeyOwner = record<KeyOwner>({
  kind: oneOf('identity', 'organisation'),
  id: bytes16,
  retired: nullable(integer),
})

/** `p2pledger.health.identity.guardian_state.GuardianSet` */
export interface GuardianSet {
  tag: 50
  pid: Bytes
  threshold: number
  guardians: Array<Bytes>
  delayMs: number
  capsule: Bytes | null
  keyEpoch: number
}
export const decodeGuardianSet = tagged<GuardianSet>(50, {
  pid: bytes16,
  threshold: integer,
  guardians: list(bytes32),
  delayMs: integer,
  capsule: nullable(bytes32),
  keyEpoch: integer,
})

/** `p2pledger.health.identity.guardian_state.ProposedGuardians` */
export interface ProposedGuardians {
  terms: GuardianSet
  fromMs: number
}
export const decodeProposedGuardians = record<ProposedGuardians>({
  terms: decodeGuardianSet,
  fromMs: integer,
})

/** `p2pledger.health.identity.guardian_state.Guardianship` */
export interface Guardianship {
  terms: GuardianSet
  since: number
  proposed: ProposedGuardians | null
  pending: Bytes | null
  vetoes: number
  frozenMs: number
  isFrozen: boolean
}
export const decodeGuardianship = record<Guardianship>({
  terms: decodeGuardianSet,
  since: integer,
  proposed: nullable(decodeProposedGuardians),
  pending: nullable(bytes16),
  vetoes: integer,
  frozenMs: integer,
  isFrozen: boolean,
})

/** `p2pledger.health.identity.guardian_state.PatientRecovery` */
export interface PatientRecovery {
  pid: Bytes
  key: Bytes
  box: Bytes
  startedMs: number
  dueMs: number
  isBeyondVeto: boolean
  progress: 'final' | 'pending' | 'replaced' | 'vetoed'
  terms: GuardianSet
}
export const decodePatientRecovery = record<PatientRecovery>({
  pid: bytes16,
  key: bytes32,
  box: bytes32,
  startedMs: integer,
  dueMs: integer,
  isBeyondVeto: boolean,
  progress: oneOf('final', 'pending', 'replaced', 'vetoed'),
  terms: decodeGuardianSet,
})

/** `p2pledger.health.enrolment.status.Merge` */
export interface Merge {
  pid: Bytes
  height: number
}
export const decodeMerge = record<Merge>({
  pid: bytes16,
  height: integer,
})

/** `p2pledger.health.enrolment.status.PatientStatus` */
export interface PatientStatus {
  enrolledMs: number | null
  claimedMs: number | null
  history: number
  paper: Array<Bytes>
  merged: Array<Merge>
  direct: Array<Bytes>
  codeKey: Bytes | null
  owner: Bytes | null
  firstBox: [Bytes, Bytes] | null
}
export const decodePatientStatus = record<PatientStatus>({
  enrolledMs: nullable(integer),
  claimedMs: nullable(integer),
  history: integer,
  paper: list(bytes16),
  merged: list(decodeMerge),
  direct: list(bytes16),
  codeKey: nullable(bytes32),
  owner: nullable(bytes16),
  firstBox: nullable(tuple(bytes32, bytes32)),
})

/** `p2pledger.health.enrolment.status.HistoryEntry` */
export interface HistoryEntry {
  kind: 'claimed' | 'code-issued' | 'merged' | 'objection' | 'paper-consent' | 'paper-withdrawn' | 'recovered' | 'recovery-code' | 'separated'
  timeMs: number
  height: number
  author: Bytes
  isByPatient: boolean
  clerk: Bytes | null
  document: Bytes | null
  consentId: Bytes | null
  other: Bytes | null
}
export const decodeHistoryEntry = record<HistoryEntry>({
  kind: oneOf('claimed', 'code-issued', 'merged', 'objection', 'paper-consent', 'paper-withdrawn', 'recovered', 'recovery-code', 'separated'),
  timeMs: integer,
  height: integer,
  author: bytes32,
  isByPatient: boolean,
  clerk: nullable(bytes16),
  document: nullable(bytes32),
  consentId: nullable(bytes16),
  other: nullable(bytes16),
})

/** `p2pledger.health.enrolment.claims.IssuedCode` */
export interface IssuedCode {
  pid: Bytes
  custodian: Bytes
  expiresMs: number
  wrappedBox: Bytes
  replacedMs: number | null
  usedMs: number | null
}
export const decodeIssuedCode = record<IssuedCode>({
  pid: bytes16,
  custodian: bytes16,
  expiresMs: integer,
  wrappedBox: bytes32,
  replacedMs: nullable(integer),
  usedMs: nullable(integer),
})

/** `p2pledger.health.enrolment.desk_recovery.RecoveryCode` */
export interface RecoveryCode {
  pid: Bytes
  custodian: Bytes
  codeKey: Bytes
  lostKey: Bytes
  dueMs: number
  expiresMs: number
}
export const decodeRecoveryCode = record<RecoveryCode>({
  pid: bytes16,
  custodian: bytes16,
  codeKey: bytes32,
  lostKey: bytes32,
  dueMs: integer,
  expiresMs: integer,
})

/** `p2pledger.health.enrolment.desk_recovery.DeskRecovery` */
export interface DeskRecovery {
  pending: RecoveryCode | null
}
export const decodeDeskRecovery = record<DeskRecovery>({
  pending: nullable(decodeRecoveryCode),
})

/** `p2pledger.health.consent.contracts.ConsentGrant` */
export interface ConsentGrant {
  tag: 20
  consentId: Bytes
  pid: Bytes
  capacity: 'guardian' | 'patient' | 'proxy'
  base: 'deny' | 'permit'
  actorCommits: Array<Bytes>
  purposes: Array<string>
  compartments: Array<Bytes> | null
  months: [number, number] | null
  validFromMs: number
  validToMs: number
  maxUses: number
  exceptions: Array<Row>
  btg: 'named' | 'never' | 'policy'
  docCommit: Bytes
  evidenceCommit: Bytes
  labels: Array<Bytes> | null
  classes: Array<Bytes> | null
  records: Array<Bytes>
  authors: Array<Bytes>
  encounters: Array<Bytes>
  btgCommits: Array<Bytes>
}
export const decodeConsentGrant = tagged<ConsentGrant>(20, {
  consentId: bytes16,
  pid: bytes16,
  capacity: oneOf('guardian', 'patient', 'proxy'),
  base: oneOf('deny', 'permit'),
  actorCommits: list(bytes32),
  purposes: list(text),
  compartments: nullable(list(bytes16)),
  months: nullable(tuple(integer, integer)),
  validFromMs: integer,
  validToMs: integer,
  maxUses: integer,
  exceptions: list(row),
  btg: oneOf('named', 'never', 'policy'),
  docCommit: bytes32,
  evidenceCommit: bytes32,
  labels: nullable(list(bytes16)),
  classes: nullable(list(bytes16)),
  records: list(bytes16),
  authors: list(bytes16),
  encounters: list(bytes16),
  btgCommits: list(bytes32),
})

/** `p2pledger.health.consent.contracts.Consent` */
export interface Consent {
  terms: ConsentGrant
  granted: number
  uses: number
  revoked: number | null
  revokeReason: 'error' | 'expired' | 'other' | 'superseded' | 'withdrawn' | null
}
export const decodeConsent = record<Consent>({
  terms: decodeConsentGrant,
  granted: integer,
  uses: integer,
  revoked: nullable(integer),
  revokeReason: nullable(oneOf('error', 'expired', 'other', 'superseded', 'withdrawn')),
})

/** `p2pledger.health.consent.contracts.ConsentTotals` */
export interface ConsentTotals {
  count: number
  size: number
}
export const decodeConsentTotals = record<ConsentTotals>({
  count: integer,
  size: integer,
})

/** `p2pledger.health.consent.restrictions.NamedReader` */
export interface NamedReader {
  kind: 'group' | 'organisation' | 'person' | 'role'
  handle: Bytes
}
export const decodeNamedReader = record<NamedReader>({
  kind: oneOf('group', 'organisation', 'person', 'role'),
  handle: bytes16,
})

/** `p2pledger.health.consent.restrictions.ChartPart` */
export interface ChartPart {
  compartments: Array<Bytes> | null
  labels: Array<Bytes> | null
  months: [number, number] | null
  classes: Array<Bytes> | null
  records: Array<Bytes>
  authors: Array<Bytes>
  encounters: Array<Bytes>
}
export const decodeChartPart = record<ChartPart>({
  compartments: nullable(list(bytes16)),
  labels: nullable(list(bytes16)),
  months: nullable(tuple(integer, integer)),
  classes: nullable(list(bytes16)),
  records: list(bytes16),
  authors: list(bytes16),
  encounters: list(bytes16),
})

/** `p2pledger.health.policies.conditions.Condition` */
export interface Condition {
  template: string
  settings: Array<number>
}
export const decodeCondition = record<Condition>({
  template: text,
  settings: list(integer),
})

/** `p2pledger.health.consent.restrictions.Restrict` */
export interface Restrict {
  tag: 25
  consentId: Bytes
  pid: Bytes
  capacity: 'guardian' | 'patient' | 'proxy'
  validFromMs: number
  validToMs: number
  readers: Array<NamedReader>
  purposes: Array<string>
  parts: Array<ChartPart>
  against: 'default' | 'everything'
  condition: Condition | null
  madeWith: Bytes | null
}
export const decodeRestrict = tagged<Restrict>(25, {
  consentId: bytes16,
  pid: bytes16,
  capacity: oneOf('guardian', 'patient', 'proxy'),
  validFromMs: integer,
  validToMs: integer,
  readers: list(decodeNamedReader),
  purposes: list(text),
  parts: list(decodeChartPart),
  against: oneOf('default', 'everything'),
  condition: nullable(decodeCondition),
  madeWith: nullable(bytes16),
})

/** `p2pledger.health.consent.restrictions.RestrictionDetail` */
export interface RestrictionDetail {
  tag: 1
  terms: Restrict
  groups: Array<Bytes>
}
export const decodeRestrictionDetail = tagged<RestrictionDetail>(1, {
  terms: decodeRestrict,
  groups: list(bytes16),
})

/** `p2pledger.health.consent.restrictions.PermissionDetail` */
export interface PermissionDetail {
  tag: 2
  setsAside: Array<Bytes>
}
export const decodePermissionDetail = tagged<PermissionDetail>(2, {
  setsAside: list(bytes16),
})

/** `p2pledger.health.consent.restrictions.DefaultKept` */
export interface DefaultKept {
  tag: 3
}
export const decodeDefaultKept = tagged<DefaultKept>(3, {
})

/** `p2pledger.health.consent.restrictions.ConsentDetail` */
export type ConsentDetail = RestrictionDetail | PermissionDetail | DefaultKept
export const decodeConsentDetail = union(decodeRestrictionDetail, decodePermissionDetail, decodeDefaultKept)

/** `p2pledger.health.consent.proxies.ProxyGrant` */
export interface ProxyGrant {
  tag: 22
  pid: Bytes
  proxy: Bytes
  kind: 'attorney' | 'guardian' | 'parent'
  powers: Array<'consent' | 'erase' | 'read'>
  validFromMs: number
  validToMs: number
  evidenceCommit: Bytes
}
export const decodeProxyGrant = tagged<ProxyGrant>(22, {
  pid: bytes16,
  proxy: bytes16,
  kind: oneOf('attorney', 'guardian', 'parent'),
  powers: list(oneOf('consent', 'erase', 'read')),
  validFromMs: integer,
  validToMs: integer,
  evidenceCommit: bytes32,
})

/** `p2pledger.health.consent.proxies.Proxy` */
export interface Proxy {
  terms: ProxyGrant
  granted: number
  isByPatient: boolean
  ended: number | null
}
export const decodeProxy = record<Proxy>({
  terms: decodeProxyGrant,
  granted: integer,
  isByPatient: boolean,
  ended: nullable(integer),
})

/** `p2pledger.health.consent.proxy_rules.ConfidentialAge` */
export interface ConfidentialAge {
  tag: 1
  age: number
  majority: number
}
export const decodeConfidentialAge = tagged<ConfidentialAge>(1, {
  age: integer,
  majority: integer,
})

/** `p2pledger.health.consent.proxy_rules.ProxyRules` */
export interface ProxyRules {
  age: ConfidentialAge | null
  binding: Array<string>
  votes: Array<Row>
}
export const decodeProxyRules = record<ProxyRules>({
  age: nullable(decodeConfidentialAge),
  binding: list(text),
  votes: list(row),
})

/** `p2pledger.health.deployed.catalogue.Deployment` */
export interface Deployment {
  use: 'contract' | 'policy' | 'template'
  version: number
  program: Bytes
  bytesMax: number
  outage: 'deny' | 'journal'
  sentences: Array<[string, string]>
  settings: Array<string>
  status: 'active' | 'closed' | 'retired'
}
export const decodeDeployment = record<Deployment>({
  use: oneOf('contract', 'policy', 'template'),
  version: integer,
  program: bytes32,
  bytesMax: integer,
  outage: oneOf('deny', 'journal'),
  sentences: list(tuple(text, text)),
  settings: list(text),
  status: oneOf('active', 'closed', 'retired'),
})

/** `p2pledger.health.access.log.LogHead` */
export interface LogHead {
  count: number
  hash: Bytes
  releases: number
  releasesHash: Bytes
}
export const decodeLogHead = record<LogHead>({
  count: integer,
  hash: bytes32,
  releases: integer,
  releasesHash: bytes32,
})

/** `p2pledger.health.access.log.LogLine` */
export interface LogLine {
  pid: Bytes
  sequence: number
  previous: Bytes
  height: number
  timeMs: number
  transaction: Bytes
  accessId: Bytes
  reader: Bytes
  actor: Bytes | null
  organisation: Bytes
  purpose: string
  decision: number
  basis: 'btg' | 'consent' | 'none' | 'owner' | 'paper' | 'policy' | 'proxy'
  consentId: Bytes | null
  compartments: Array<Bytes>
  labels: Array<Bytes>
  nRecords: number
  scopeCommit: Bytes
  reasonCommit: Bytes | null
}
export const decodeLogLine = record<LogLine>({
  pid: bytes16,
  sequence: integer,
  previous: bytes32,
  height: integer,
  timeMs: integer,
  transaction: bytes32,
  accessId: bytes16,
  reader: bytes32,
  actor: nullable(bytes16),
  organisation: bytes16,
  purpose: text,
  decision: integer,
  basis: oneOf('btg', 'consent', 'none', 'owner', 'paper', 'policy', 'proxy'),
  consentId: nullable(bytes16),
  compartments: list(bytes16),
  labels: list(bytes16),
  nRecords: integer,
  scopeCommit: bytes32,
  reasonCommit: nullable(bytes32),
})

/** `p2pledger.health.access.policy_notes.PolicyVerdict` */
export interface PolicyVerdict {
  name: string
  version: number
  reason: string | null
}
export const decodePolicyVerdict = record<PolicyVerdict>({
  name: text,
  version: integer,
  reason: nullable(text),
})

/** `p2pledger.health.access.break_glass.Review` */
export interface Review {
  reviewer: Bytes
  verdict: 'justified' | 'unclear' | 'unjustified'
  noteCommit: Bytes
  height: number
  isLate: boolean
}
export const decodeReview = record<Review>({
  reviewer: bytes32,
  verdict: oneOf('justified', 'unclear', 'unjustified'),
  noteCommit: bytes32,
  height: integer,
  isLate: boolean,
})

/** `p2pledger.health.access.break_glass.EmergencyAccess` */
export interface EmergencyAccess {
  accessId: Bytes
  pid: Bytes
  organisation: Bytes
  signers: Array<Bytes>
  dueMs: number
  review: Review | null
}
export const decodeEmergencyAccess = record<EmergencyAccess>({
  accessId: bytes16,
  pid: bytes16,
  organisation: bytes16,
  signers: list(bytes32),
  dueMs: integer,
  review: nullable(decodeReview),
})

/** `p2pledger.health.key_release.release_log.ReleaseLine` */
export interface ReleaseLine {
  pid: Bytes
  sequence: number
  previous: Bytes
  height: number
  timeMs: number
  accessId: Bytes
  validator: Bytes
  records: number
}
export const decodeReleaseLine = record<ReleaseLine>({
  pid: bytes16,
  sequence: integer,
  previous: bytes32,
  height: integer,
  timeMs: integer,
  accessId: bytes16,
  validator: bytes32,
  records: integer,
})

/** `p2pledger.health.records.erasure.EraseRequest` */
export interface EraseRequest {
  tag: 56
  eraseId: Bytes
  pid: Bytes
  asker: 'custodian' | 'patient' | 'proxy'
  scopeCommit: Bytes
  nRecords: number
}
export const decodeEraseRequest = tagged<EraseRequest>(56, {
  eraseId: bytes16,
  pid: bytes16,
  asker: oneOf('custodian', 'patient', 'proxy'),
  scopeCommit: bytes32,
  nRecords: integer,
})

/** `p2pledger.health.records.erasure.ErasedPart` */
export interface ErasedPart {
  batchId: Bytes
  indices: Array<number>
}
export const decodeErasedPart = record<ErasedPart>({
  batchId: bytes16,
  indices: list(integer),
})

/** `p2pledger.health.records.erasure.EraseDecision` */
export interface EraseDecision {
  tag: 57
  eraseId: Bytes
  verdict: 'accept' | 'partial' | 'refuse'
  basis: 'art17-3-b' | 'art17-3-c' | 'art17-3-d' | 'art17-3-e' | 'legal-hold' | 'retention-law' | null
  parts: Array<ErasedPart>
  salt: Bytes | null
  reasonCommit: Bytes | null
}
export const decodeEraseDecision = tagged<EraseDecision>(57, {
  eraseId: bytes16,
  verdict: oneOf('accept', 'partial', 'refuse'),
  basis: nullable(oneOf('art17-3-b', 'art17-3-c', 'art17-3-d', 'art17-3-e', 'legal-hold', 'retention-law')),
  parts: list(decodeErasedPart),
  salt: nullable(bytes32),
  reasonCommit: nullable(bytes32),
})

/** `p2pledger.health.records.erasure.RecordedEraseDecision` */
export interface RecordedEraseDecision {
  terms: EraseDecision
  height: number
  timeMs: number
  isLate: boolean
}
export const decodeRecordedEraseDecision = record<RecordedEraseDecision>({
  terms: decodeEraseDecision,
  height: integer,
  timeMs: integer,
  isLate: boolean,
})

/** `p2pledger.health.records.erasure.Erasure` */
export interface Erasure {
  request: EraseRequest
  custodian: Bytes
  requested: number
  requestedMs: number
  dueMs: number
  decided: RecordedEraseDecision | null
  holders: Array<Bytes>
  certified: Array<Row>
}
export const decodeErasure = record<Erasure>({
  request: decodeEraseRequest,
  custodian: bytes16,
  requested: integer,
  requestedMs: integer,
  dueMs: integer,
  decided: nullable(decodeRecordedEraseDecision),
  holders: list(bytes16),
  certified: list(row),
})

/** `p2pledger.health.threshold.long_term.ThresholdKey` */
export interface ThresholdKey {
  keyEpoch: number
  shareEpoch: number
  holders: number
  commitments: Array<Bytes>
}
export const decodeThresholdKey = record<ThresholdKey>({
  keyEpoch: integer,
  shareEpoch: integer,
  holders: integer,
  commitments: list(bytes32),
})

/** `p2pledger.health.threshold_key.contracts.ActiveKey` */
export interface ActiveKey {
  key: ThresholdKey
  holders: Array<Bytes>
  height: number
  timeMs: number
}
export const decodeActiveKey = record<ActiveKey>({
  key: decodeThresholdKey,
  holders: list(bytes32),
  height: integer,
  timeMs: integer,
})
