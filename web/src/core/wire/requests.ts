// Written by `python -m web.generate_wire` from the Python records. Do not edit.

import type { Bytes } from '../bytes'
import type { Value } from '../codec'

/** `p2pledger.health.consent.restrictions.Restrict` */
export const encodeRestrict = (fields: {
  consentId: Bytes
  pid: Bytes
  capacity: 'guardian' | 'patient' | 'proxy'
  validFromMs: number
  validToMs: number
  readers?: ReadonlyArray<Value>
  purposes?: ReadonlyArray<string>
  parts?: ReadonlyArray<Value>
  against: 'default' | 'everything'
  condition?: Value | null
  madeWith?: Bytes | null
}): Value[] => [25, fields.consentId, fields.pid, fields.capacity, fields.validFromMs, fields.validToMs, fields.readers ?? [], fields.purposes ?? [], fields.parts ?? [], fields.against, fields.condition ?? null, fields.madeWith ?? null]

/** `p2pledger.health.consent.restrictions.PermissionGrant` */
export const encodePermissionGrant = (fields: {
  terms: Value
  setsAside?: ReadonlyArray<Bytes>
  condition?: Value | null
}): Value[] => [26, fields.terms, fields.setsAside ?? [], fields.condition ?? null]

/** `p2pledger.health.consent.restrictions.DefaultRestore` */
export const encodeDefaultRestore = (fields: {
  consentId: Bytes
  capacity: 'guardian' | 'patient' | 'proxy'
}): Value[] => [27, fields.consentId, fields.capacity]

/** `p2pledger.health.records.integrity.IntegrityAlert` */
export const encodeIntegrityAlert = (fields: {
  batchId: Bytes
  index: number
  accessId: Bytes | null
  expected: Bytes
  found: Bytes
}): Value[] => [36, fields.batchId, fields.index, fields.accessId, fields.expected, fields.found]

/** `p2pledger.health.identity.guardian_state.GuardianSet` */
export const encodeGuardianSet = (fields: {
  pid: Bytes
  threshold: number
  guardians: ReadonlyArray<Bytes>
  delayMs: number
  capsule: Bytes | null
  keyEpoch: number
}): Value[] => [50, fields.pid, fields.threshold, fields.guardians, fields.delayMs, fields.capsule, fields.keyEpoch]

/** `p2pledger.health.identity.guardian_state.RecoveryStart` */
export const encodeRecoveryStart = (fields: {
  pid: Bytes
  recovery: Bytes
  key: Bytes
  box: Bytes
  notAfterMs: number
  approvals: ReadonlyArray<Value>
  isBeyondVeto: boolean
}): Value[] => [51, fields.pid, fields.recovery, fields.key, fields.box, fields.notAfterMs, fields.approvals, fields.isBeyondVeto]

/** `p2pledger.health.identity.guardian_state.Freeze` */
export const encodeFreeze = (fields: {
  pid: Bytes
  untilMs: number
  approvals: ReadonlyArray<Value>
}): Value[] => [54, fields.pid, fields.untilMs, fields.approvals]

/** `p2pledger.health.identity.guardian_state.Unfreeze` */
export const encodeUnfreeze = (fields: {
  pid: Bytes
  untilMs: number
  approvals: ReadonlyArray<Value>
}): Value[] => [55, fields.pid, fields.untilMs, fields.approvals]

/** `p2pledger.health.records.erasure.EraseRequest` */
export const encodeEraseRequest = (fields: {
  eraseId: Bytes
  pid: Bytes
  asker: 'custodian' | 'patient' | 'proxy'
  scopeCommit: Bytes
  nRecords: number
}): Value[] => [56, fields.eraseId, fields.pid, fields.asker, fields.scopeCommit, fields.nRecords]

/** `p2pledger.records.wire.details_wire.ListGaps` */
export const encodeListGaps = (fields: {
  pid: Bytes
}): Value[] => [381, fields.pid]

/** `p2pledger.records.wire.discovery_wire.KeepEmergencyNote` */
export const encodeKeepEmergencyNote = (fields: {
  pid: Bytes
  capsule: Bytes
}): Value[] => [256, fields.pid, fields.capsule]

/** `p2pledger.records.wire.effects_wire.DescribeEffects` */
export const encodeDescribeEffects = (fields: {
  pid: Bytes
  people?: ReadonlyArray<Bytes>
}): Value[] => [184, fields.pid, fields.people ?? []]

/** `p2pledger.records.wire.effects_wire.PreviewEffects` */
export const encodePreviewEffects = (fields: {
  pid: Bytes
  operations: ReadonlyArray<Value>
  openings?: ReadonlyArray<Value>
  people?: ReadonlyArray<Bytes>
}): Value[] => [185, fields.pid, fields.operations, fields.openings ?? [], fields.people ?? []]

/** `p2pledger.records.wire.effects_wire.NameVisits` */
export const encodeNameVisits = (fields: {
  pid: Bytes
  encounters: ReadonlyArray<string>
}): Value[] => [186, fields.pid, fields.encounters]

/** `p2pledger.records.wire.effects_wire.NameEssentials` */
export const encodeNameEssentials = (fields: {
  pid: Bytes
}): Value[] => [187, fields.pid]

/** `p2pledger.records.wire.effects_wire.NameRecords` */
export const encodeNameRecords = (fields: {
  pid: Bytes
  records: ReadonlyArray<string>
}): Value[] => [473, fields.pid, fields.records]

/** `p2pledger.records.wire.patient_wire.FetchOwn` */
export const encodeFetchOwn = (fields: {
  start: Value | null
}): Value[] => [80, fields.start]

/** `p2pledger.records.wire.patient_wire.FetchOwnPart` */
export const encodeFetchOwnPart = (fields: {
  start: Value | null
  records: ReadonlyArray<Value>
}): Value[] => [172, fields.start, fields.records]

/** `p2pledger.records.wire.portal_wire.ListReaderNotes` */
export const encodeListReaderNotes = (fields: {
  pid: Bytes
}): Value[] => [181, fields.pid]

/** `p2pledger.records.wire.portal_wire.ReaderNote` */
export const encodeReaderNote = (fields: {
  consentId: Bytes
  actor: Value
  name: Value | null
  device?: Bytes | null
}): Value[] => [fields.consentId, fields.actor, fields.name, fields.device ?? null]

/** `p2pledger.records.wire.portal_wire.SearchStaff` */
export const encodeSearchStaff = (fields: {
  pid: Bytes
  name: string
}): Value[] => [560, fields.pid, fields.name]

/** `p2pledger.records.wire.privacy_wire.GetScope` */
export const encodeGetScope = (fields: {
  pid: Bytes
  line: Value
}): Value[] => [194, fields.pid, fields.line]

/** `p2pledger.records.wire.proxy_wire.DraftProxyRead` */
export const encodeDraftProxyRead = (fields: {
  pid: Bytes
  windows: ReadonlyArray<Value>
}): Value[] => [267, fields.pid, fields.windows]

/** `p2pledger.records.wire.proxy_wire.ListNotesAsProxy` */
export const encodeListNotesAsProxy = (fields: {
  pid: Bytes
}): Value[] => [268, fields.pid]

/** `p2pledger.records.wire.proxy_wire.ListDuplicatesAsProxy` */
export const encodeListDuplicatesAsProxy = (fields: {
  pid: Bytes
}): Value[] => [490, fields.pid]

/** `p2pledger.records.wire.rights_wire.PatientNote` */
export const encodePatientNote = (fields: {
  pid: Bytes
  id: Bytes
  text: string
  isSensitive: boolean
  language: string
  proxy?: Bytes | null
}): Value[] => [285, fields.pid, fields.id, fields.text, fields.isSensitive, fields.language, fields.proxy ?? null]

/** `p2pledger.records.wire.rights_wire.DisputedRecord` */
export const encodeDisputedRecord = (fields: {
  title: string
  name: string
  stored: Value | null
}): Value[] => [fields.title, fields.name, fields.stored]

/** `p2pledger.records.wire.rights_wire.CorrectionRequest` */
export const encodeCorrectionRequest = (fields: {
  pid: Bytes
  id: Bytes
  record: Value
  text: string
  proxy?: Bytes | null
}): Value[] => [286, fields.pid, fields.id, fields.record, fields.text, fields.proxy ?? null]

/** `p2pledger.records.wire.rights_wire.AddNote` */
export const encodeAddNote = (fields: {
  sealed: Bytes
}): Value[] => [285, fields.sealed]

/** `p2pledger.records.wire.rights_wire.RequestCorrection` */
export const encodeRequestCorrection = (fields: {
  sealed: Bytes
}): Value[] => [286, fields.sealed]

/** `p2pledger.records.wire.rights_wire.ListCorrections` */
export const encodeListCorrections = (fields: {
  pid: Bytes
  start: number
}): Value[] => [287, fields.pid, fields.start]

/** `p2pledger.records.wire.summary_wire.ListPriorities` */
export const encodeListPriorities = (fields: {
  pid: Bytes
}): Value[] => [251, fields.pid]

/** `p2pledger.records.wire.summary_wire.RecordWindow` */
export const encodeRecordWindow = (fields: {
  classes: ReadonlyArray<string>
  types: ReadonlyArray<string>
  skip: number
  count: number
  resourceId?: string | null
  isEssential?: boolean
}): Value[] => [fields.classes, fields.types, fields.skip, fields.count, fields.resourceId ?? null, fields.isEssential ?? false]

/** `p2pledger.records.wire.wire.FetchRecords` */
export const encodeFetchRecords = (fields: {
  accessId: Bytes
  salt: Bytes
  scope: ReadonlyArray<Value>
  wanted: ReadonlyArray<Value>
}): Value[] => [1, fields.accessId, fields.salt, fields.scope, fields.wanted]
