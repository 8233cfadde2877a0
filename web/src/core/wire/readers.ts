// Written by `python -m web.generate_wire` from the Python records. Do not edit.

import { type Bytes } from '../bytes'
import { boolean, bytes16, bytes32, integer, list, nullable, oneOf, record, tagged } from '../decoding'
import { decodeActorOpening, type ActorOpening } from './access'
import { decodeSignedName, type SignedName } from './privacy'

/** `p2pledger.records.wire.portal_wire.ReaderNote` */
export interface ReaderNote {
  consentId: Bytes
  actor: ActorOpening
  name: SignedName | null
  device: Bytes | null
}
export const decodeReaderNote = record<ReaderNote>({
  consentId: bytes16,
  actor: decodeActorOpening,
  name: nullable(decodeSignedName),
  device: nullable(bytes16),
})

/** `p2pledger.records.wire.portal_wire.ReaderNotesReply` */
export interface ReaderNotesReply {
  tag: 181
  notes: Array<ReaderNote>
}
export const decodeReaderNotesReply = tagged<ReaderNotesReply>(181, {
  notes: list(decodeReaderNote),
})

/** `p2pledger.records.wire.portal_wire.FoundStaff` */
export interface FoundStaff {
  name: SignedName
  role: 'auditor' | 'claims' | 'clerk' | 'nurse' | 'paramedic' | 'pharmacist' | 'physician' | 'researcher' | 'therapist'
}
export const decodeFoundStaff = record<FoundStaff>({
  name: decodeSignedName,
  role: oneOf('auditor', 'claims', 'clerk', 'nurse', 'paramedic', 'pharmacist', 'physician', 'researcher', 'therapist'),
})

/** `p2pledger.records.wire.portal_wire.StaffSearchReply` */
export interface StaffSearchReply {
  tag: 560
  people: Array<FoundStaff>
}
export const decodeStaffSearchReply = tagged<StaffSearchReply>(560, {
  people: list(decodeFoundStaff),
})

/** `p2pledger.health.identity.credentials.Group` */
export interface Group {
  handle: Bytes
  isBreakGlass: boolean
}
export const decodeGroup = record<Group>({
  handle: bytes16,
  isBreakGlass: boolean,
})

/** `p2pledger.health.identity.credentials.Credential` */
export interface Credential {
  subject: Bytes
  organisation: Bytes
  role: 'auditor' | 'claims' | 'clerk' | 'nurse' | 'paramedic' | 'pharmacist' | 'physician' | 'researcher' | 'therapist'
  licenceCommit: Bytes
  validFromMs: number
  validToMs: number
  groups: Array<Group>
  revoked: number | null
}
export const decodeCredential = record<Credential>({
  subject: bytes16,
  organisation: bytes16,
  role: oneOf('auditor', 'claims', 'clerk', 'nurse', 'paramedic', 'pharmacist', 'physician', 'researcher', 'therapist'),
  licenceCommit: bytes32,
  validFromMs: integer,
  validToMs: integer,
  groups: list(decodeGroup),
  revoked: nullable(integer),
})
