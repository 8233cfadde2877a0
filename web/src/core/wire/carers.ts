// Written by `python -m web.generate_wire` from the Python records. Do not edit.

import { type Bytes } from '../bytes'
import { boolean, bytes16, bytes32, integer, list, nullable, oneOf, record, tagged, tuple } from '../decoding'
import { bytes } from '../rows'
import { decodeAccessRequest, type AccessRequest } from './access'
import { decodeRecordOrigin, type RecordOrigin } from './summary'
import { decodeRecordRef, type RecordRef } from './vault'

/** `p2pledger.health.wire.patient_api.Appointment` */
export interface Appointment {
  pid: Bytes
  custodian: Bytes
  kind: 'attorney' | 'guardian' | 'parent'
  powers: Array<'consent' | 'erase' | 'read'>
  validToMs: number
  isLimited: boolean
}
export const decodeAppointment = record<Appointment>({
  pid: bytes16,
  custodian: bytes16,
  kind: oneOf('attorney', 'guardian', 'parent'),
  powers: list(oneOf('consent', 'erase', 'read')),
  validToMs: integer,
  isLimited: boolean,
})

/** `p2pledger.health.wire.patient_api.AppointmentsReply` */
export interface AppointmentsReply {
  tag: 153
  id: number
  appointments: Array<Appointment>
  rest: Bytes | null
}
export const decodeAppointmentsReply = tagged<AppointmentsReply>(153, {
  id: integer,
  appointments: list(decodeAppointment),
  rest: nullable(bytes16),
})

/** `p2pledger.health.wire.patient_api.IdentityState` */
export interface IdentityState {
  pid: Bytes
  status: Bytes | null
  consents: Array<Bytes>
  conditions: Bytes | null
}
export const decodeIdentityState = record<IdentityState>({
  pid: bytes16,
  status: nullable(bytes),
  consents: list(bytes),
  conditions: nullable(bytes),
})

/** `p2pledger.health.wire.patient_api.MergedConsentsReply` */
export interface MergedConsentsReply {
  tag: 87
  id: number
  identities: Array<IdentityState>
  paperPolicy: Bytes | null
  custodian: Bytes | null
  outageRule: 'deny' | 'journal' | null
}
export const decodeMergedConsentsReply = tagged<MergedConsentsReply>(87, {
  id: integer,
  identities: list(decodeIdentityState),
  paperPolicy: nullable(bytes),
  custodian: nullable(bytes16),
  outageRule: nullable(oneOf('deny', 'journal')),
})

/** `p2pledger.health.wire.patient_api.ConsentStateReply` */
export interface ConsentStateReply {
  tag: 151
  id: number
  consents: MergedConsentsReply
  details: Array<[Bytes, Bytes]>
  enforcesRestrictions: boolean
  isDeceased: boolean
  withheld: number
  isLimited: boolean
}
export const decodeConsentStateReply = tagged<ConsentStateReply>(151, {
  id: integer,
  consents: decodeMergedConsentsReply,
  details: list(tuple(bytes16, bytes)),
  enforcesRestrictions: boolean,
  isDeceased: boolean,
  withheld: integer,
  isLimited: boolean,
})

/** `p2pledger.records.wire.proxy_wire.DraftedAccess` */
export interface DraftedAccess {
  request: AccessRequest
  salt: Bytes
  scope: Array<RecordRef>
}
export const decodeDraftedAccess = record<DraftedAccess>({
  request: decodeAccessRequest,
  salt: bytes32,
  scope: list(decodeRecordRef),
})

/** `p2pledger.records.wire.proxy_wire.ProxyReadReply` */
export interface ProxyReadReply {
  tag: 267
  accesses: Array<DraftedAccess>
  windows: Array<[Array<RecordRef>, boolean, 'full' | 'limited' | 'none']>
  origins: Array<RecordOrigin>
}
export const decodeProxyReadReply = tagged<ProxyReadReply>(267, {
  accesses: list(decodeDraftedAccess),
  windows: list(tuple(list(decodeRecordRef), boolean, oneOf('full', 'limited', 'none'))),
  origins: list(decodeRecordOrigin),
})

/** `p2pledger.records.wire.proxy_wire.DuplicatesReply` */
export interface DuplicatesReply {
  tag: 490
  pids: Array<Bytes>
}
export const decodeDuplicatesReply = tagged<DuplicatesReply>(490, {
  pids: list(bytes16),
})

/** `p2pledger.records.wire.wire.RecordsReply` */
export interface RecordsReply {
  tag: 22
  records: Array<Bytes>
}
export const decodeRecordsReply = tagged<RecordsReply>(22, {
  records: list(bytes),
})
