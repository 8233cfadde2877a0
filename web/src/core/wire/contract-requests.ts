// Written by `python -m web.generate_wire` from the Python records. Do not edit.

import type { Bytes } from '../bytes'
import type { Value } from '../codec'

/** `p2pledger.health.deployed.calls.ContractCall` */
export const encodeContractCall = (fields: {
  name: string
  program: Bytes
  action: string
  steps: number
  arguments: Bytes
}): Value[] => [114, fields.name, fields.program, fields.action, fields.steps, fields.arguments]

/** `p2pledger.health.wire.bulk_read_api.GetValues` */
export const encodeGetValues = (fields: {
  id: number
  keys: ReadonlyArray<Bytes>
}): Value[] => [81, fields.id, fields.keys]

/** `p2pledger.health.wire.contract_api.GetRows` */
export const encodeGetRows = (fields: {
  id: number
  contract: string
  source: string
  equal: Bytes
  after: Bytes
  limit: number
}): Value[] => [190, fields.id, fields.contract, fields.source, fields.equal, fields.after, fields.limit]

/** `p2pledger.health.wire.contract_api.FollowContract` */
export const encodeFollowContract = (fields: {
  id: number
  start: Value
  topics: ReadonlyArray<'access' | 'break-glass' | 'consent' | 'consent-settings' | 'contract' | 'erasure' | 'integrity' | 'recovery' | 'release'>
  pid: Bytes | null
  contract: string
}): Value[] => [192, fields.id, fields.start, fields.topics, fields.pid, fields.contract]

/** `p2pledger.health.wire.contract_api.TryCall` */
export const encodeTryCall = (fields: {
  id: number
  call: Value
  atLeast: number
}): Value[] => [193, fields.id, fields.call, fields.atLeast]

/** `p2pledger.network.epoch_api.GetPassages` */
export const encodeGetPassages = (fields: {
  id: number
  first: number
}): Value[] => [40, fields.id, fields.first]

/** `p2pledger.health.wire.feed_api.Subscribe` */
export const encodeSubscribe = (fields: {
  id: number
  start: Value
  topics: ReadonlyArray<'access' | 'break-glass' | 'consent' | 'consent-settings' | 'contract' | 'erasure' | 'integrity' | 'recovery' | 'release'>
  pid: Bytes | null
}): Value[] => [22, fields.id, fields.start, fields.topics, fields.pid]

/** `p2pledger.network.ledger_api.Submit` */
export const encodeSubmit = (fields: {
  id: number
  transaction: Bytes
}): Value[] => [10, fields.id, fields.transaction]

/** `p2pledger.network.ledger_api.AwaitReceipt` */
export const encodeAwaitReceipt = (fields: {
  id: number
  account: Bytes
  nonce: number
  proven: boolean
  timeoutMs: number
}): Value[] => [11, fields.id, fields.account, fields.nonce, fields.proven, fields.timeoutMs]

/** `p2pledger.network.ledger_api.GetAccount` */
export const encodeGetAccount = (fields: {
  id: number
}): Value[] => [16, fields.id]

/** `p2pledger.network.ledger_api.GetCurrent` */
export const encodeGetCurrent = (fields: {
  id: number
  key: Bytes
}): Value[] => [47, fields.id, fields.key]

/** `p2pledger.network.ledger_api.GetNonceUse` */
export const encodeGetNonceUse = (fields: {
  id: number
  nonce: number
  timeoutMs: number
}): Value[] => [120, fields.id, fields.nonce, fields.timeoutMs]

/** `p2pledger.network.status_api.GetStatus` */
export const encodeGetStatus = (fields: {
  id: number
}): Value[] => [12, fields.id]
