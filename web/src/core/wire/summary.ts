// Written by `python -m web.generate_wire` from the Python records. Do not edit.

import { list, nullable, record, tagged, tuple } from '../decoding'
import { text } from '../rows'
import { decodeRecordRef, type RecordRef } from './vault'

/** `p2pledger.records.wire.summary_wire.PrioritiesReply` */
export interface PrioritiesReply {
  tag: 251
  alerts: Array<RecordRef>
  latest: Array<RecordRef>
}
export const decodePrioritiesReply = tagged<PrioritiesReply>(251, {
  alerts: list(decodeRecordRef),
  latest: list(decodeRecordRef),
})

/** `p2pledger.records.wire.summary_wire.RecordOrigin` */
export interface RecordOrigin {
  ref: RecordRef
  server: string
  name: string | null
  links: Array<[string, string]>
}
export const decodeRecordOrigin = record<RecordOrigin>({
  ref: decodeRecordRef,
  server: text,
  name: nullable(text),
  links: list(tuple(text, text)),
})
