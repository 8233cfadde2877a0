// Written by `python -m web.generate_wire` from the Python records. Do not edit.

import { type Bytes } from '../bytes'
import { bytes16, fixedBytes, integer, list, nullable, oneOf, record, tagged } from '../decoding'
import { bytes, text } from '../rows'

/** `p2pledger.records.wire.wire.Done` */
export interface Done {
  tag: 23
}
export const decodeDone = tagged<Done>(23, {
})

/** `p2pledger.records.wire.privacy_wire.StaffName` */
export interface StaffName {
  organisation: Bytes
  did: Bytes
  name: string
  signature: Bytes
}
export const decodeStaffName = record<StaffName>({
  organisation: bytes16,
  did: bytes16,
  name: text,
  signature: fixedBytes(64),
})

/** `p2pledger.records.wire.privacy_wire.LineRef` */
export interface LineRef {
  pid: Bytes
  sequence: number
}
export const decodeLineRef = record<LineRef>({
  pid: bytes16,
  sequence: integer,
})

/** `p2pledger.records.wire.privacy_wire.ComplaintAnswer` */
export interface ComplaintAnswer {
  verdict: 'justified' | 'unclear' | 'unjustified'
  text: string
  officer: string
  timeMs: number
}
export const decodeComplaintAnswer = record<ComplaintAnswer>({
  verdict: oneOf('justified', 'unclear', 'unjustified'),
  text: text,
  officer: text,
  timeMs: integer,
})

/** `p2pledger.records.wire.privacy_wire.Complaint` */
export interface Complaint {
  line: LineRef
  text: string
  timeMs: number
  answer: ComplaintAnswer | null
}
export const decodeComplaint = record<Complaint>({
  line: decodeLineRef,
  text: text,
  timeMs: integer,
  answer: nullable(decodeComplaintAnswer),
})

/** `p2pledger.records.wire.privacy_wire.Explanation` */
export interface Explanation {
  name: StaffName | null
  roles: Array<'auditor' | 'claims' | 'clerk' | 'nurse' | 'paramedic' | 'pharmacist' | 'physician' | 'researcher' | 'therapist'>
  classes: Array<string>
  complaint: Complaint | null
}
export const decodeExplanation = record<Explanation>({
  name: nullable(decodeStaffName),
  roles: list(oneOf('auditor', 'claims', 'clerk', 'nurse', 'paramedic', 'pharmacist', 'physician', 'researcher', 'therapist')),
  classes: list(text),
  complaint: nullable(decodeComplaint),
})

/** `p2pledger.records.wire.privacy_wire.ExplainedReply` */
export interface ExplainedReply {
  tag: 190
  lines: Array<Explanation>
}
export const decodeExplainedReply = tagged<ExplainedReply>(190, {
  lines: list(decodeExplanation),
})

/** `p2pledger.records.wire.custodian_wire.SlipsReply` */
export interface SlipsReply {
  tag: 42
  slips: Array<string>
}
export const decodeSlipsReply = tagged<SlipsReply>(42, {
  slips: list(text),
})

/** `p2pledger.records.wire.portal_wire.SignedName` */
export interface SignedName {
  organisation: Bytes
  handle: Bytes
  name: string
  signature: Bytes
}
export const decodeSignedName = record<SignedName>({
  organisation: bytes16,
  handle: bytes16,
  name: text,
  signature: fixedBytes(64),
})

/** `p2pledger.records.wire.portal_wire.SpareKeysReply` */
export interface SpareKeysReply {
  tag: 182
  sealed: Bytes
}
export const decodeSpareKeysReply = tagged<SpareKeysReply>(182, {
  sealed: bytes,
})
