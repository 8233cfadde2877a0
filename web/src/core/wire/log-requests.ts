// Written by `python -m web.generate_wire` from the Python records. Do not edit.

import type { Bytes } from '../bytes'
import type { Value } from '../codec'

/** `p2pledger.records.wire.custodian_wire.KeepCard` */
export const encodeKeepCard = (fields: {
  card: string
}): Value[] => [8, fields.card]

/** `p2pledger.records.wire.custodian_wire.ListSlips` */
export const encodeListSlips = (fields: {
  pid: Bytes
}): Value[] => [24, fields.pid]

/** `p2pledger.records.wire.details_wire.ListDetails` */
export const encodeListDetails = (fields: {
  pid: Bytes
  start: number
}): Value[] => [101, fields.pid, fields.start]

/** `p2pledger.records.wire.portal_wire.KeepReaderNote` */
export const encodeKeepReaderNote = (fields: {
  pid: Bytes
  note: Value
}): Value[] => [180, fields.pid, fields.note]

/** `p2pledger.records.wire.portal_wire.ExchangeSpareKeys` */
export const encodeExchangeSpareKeys = (fields: {
  pid: Bytes
  sealed: Bytes
}): Value[] => [182, fields.pid, fields.sealed]

/** `p2pledger.records.wire.privacy_wire.ExplainLines` */
export const encodeExplainLines = (fields: {
  pid: Bytes
  lines: ReadonlyArray<Value>
}): Value[] => [191, fields.pid, fields.lines]

/** `p2pledger.records.wire.privacy_wire.ExplainShown` */
export const encodeExplainShown = (fields: {
  pid: Bytes
  lines: ReadonlyArray<Value>
}): Value[] => [195, fields.pid, fields.lines]

/** `p2pledger.records.wire.privacy_wire.Complain` */
export const encodeComplain = (fields: {
  pid: Bytes
  line: Value
  text: string
}): Value[] => [192, fields.pid, fields.line, fields.text]

/** `p2pledger.records.wire.privacy_wire.KeepErasureLetter` */
export const encodeKeepErasureLetter = (fields: {
  pid: Bytes
  eraseId: Bytes
  letter: Bytes
}): Value[] => [193, fields.pid, fields.eraseId, fields.letter]

/** `p2pledger.records.wire.wallet_wire.KeepWalletCopy` */
export const encodeKeepWalletCopy = (fields: {
  pid: Bytes
  name: Bytes
  sealed: Bytes
}): Value[] => [265, fields.pid, fields.name, fields.sealed]

/** `p2pledger.records.wire.wallet_wire.FetchWalletCopy` */
export const encodeFetchWalletCopy = (fields: {
  name: Bytes
}): Value[] => [266, fields.name]
