// Written by `python -m web.generate_wire` from the Python records. Do not edit.

import { type Bytes } from '../bytes'
import { bytes16, integer, nullable, oneOf, record, tagged } from '../decoding'
import { bytes, text } from '../rows'
import { decodeRecordRef, type RecordRef } from './vault'

/** `p2pledger.records.wire.rights_wire.DisputedRecord` */
export interface DisputedRecord {
  title: string
  name: string
  stored: RecordRef | null
}
export const decodeDisputedRecord = record<DisputedRecord>({
  title: text,
  name: text,
  stored: nullable(decodeRecordRef),
})

/** `p2pledger.records.wire.rights_wire.CorrectionRequest` */
export interface CorrectionRequest {
  tag: 286
  pid: Bytes
  id: Bytes
  record: DisputedRecord
  text: string
  proxy: Bytes | null
}
export const decodeCorrectionRequest = tagged<CorrectionRequest>(286, {
  pid: bytes16,
  id: bytes16,
  record: decodeDisputedRecord,
  text: text,
  proxy: nullable(bytes16),
})

/** `p2pledger.records.wire.rights_wire.CorrectionAnswer` */
export interface CorrectionAnswer {
  verdict: 'annotated' | 'corrected' | 'refused'
  text: string
  officer: string
  timeMs: number
}
export const decodeCorrectionAnswer = record<CorrectionAnswer>({
  verdict: oneOf('annotated', 'corrected', 'refused'),
  text: text,
  officer: text,
  timeMs: integer,
})

/** `p2pledger.records.wire.rights_wire.Correction` */
export interface Correction {
  request: CorrectionRequest
  timeMs: number
  answer: CorrectionAnswer | null
}
export const decodeCorrection = record<Correction>({
  request: decodeCorrectionRequest,
  timeMs: integer,
  answer: nullable(decodeCorrectionAnswer),
})

/** `p2pledger.records.wire.rights_wire.CorrectionsReply` */
export interface CorrectionsReply {
  tag: 287
  sealed: Bytes
  total: number
}
export const decodeCorrectionsReply = tagged<CorrectionsReply>(287, {
  sealed: bytes,
  total: integer,
})

/** `p2pledger.service.http.portal_wire.PortalAnswer` */
export interface PortalAnswer {
  status: number
  body: Bytes
}
export const decodePortalAnswer = record<PortalAnswer>({
  status: integer,
  body: bytes,
})
