// Written by `python -m web.generate_wire` from the Python records. Do not edit.

import { type Bytes } from '../bytes'
import { boolean, bytes32, fixedBytes, integer, list, nullable, oneOf, record, tagged } from '../decoding'
import { bytes, row, text, type Row } from '../rows'
import { decodeAnchor, decodeExecuted, decodeProvenValue, decodeReceiptProof, type Anchor, type Executed, type ProvenValue, type ReceiptProof } from './chain'

/** `p2pledger.chain.transaction.Body` */
export interface Body {
  tag: 'p2pl/tx/1'
  chain: Bytes
  sender: Bytes
  nonce: number
  expiresMs: number
  cosigners: Array<Bytes>
  operationsHash: Bytes
}
export const decodeBody = record<Body>({
  tag: oneOf('p2pl/tx/1'),
  chain: bytes32,
  sender: bytes32,
  nonce: integer,
  expiresMs: integer,
  cosigners: list(bytes32),
  operationsHash: bytes32,
})

/** `p2pledger.chain.transaction.Envelope` */
export interface Envelope {
  signatures: Array<Bytes>
  body: Bytes
  operations: Bytes
}
export const decodeEnvelope = record<Envelope>({
  signatures: list(fixedBytes(64)),
  body: bytes,
  operations: bytes,
})

/** `p2pledger.health.deployed.calls.ContractCall` */
export interface ContractCall {
  tag: 114
  name: string
  program: Bytes
  action: string
  steps: number
  arguments: Bytes
}
export const decodeContractCall = tagged<ContractCall>(114, {
  name: text,
  program: bytes32,
  action: text,
  steps: integer,
  arguments: bytes,
})

/** `p2pledger.health.deployed.calls.ContractEmitted` */
export interface ContractEmitted {
  tag: 114
  name: string
  program: Bytes
  row: string
  fields: Bytes
}
export const decodeContractEmitted = tagged<ContractEmitted>(114, {
  name: text,
  program: bytes32,
  row: text,
  fields: bytes,
})

/** `p2pledger.health.deployed.changes.ContractChanged` */
export interface ContractChanged {
  tag: 112
  name: string
  version: number
  program: Bytes
  status: 'active' | 'closed' | 'retired'
}
export const decodeContractChanged = tagged<ContractChanged>(112, {
  name: text,
  version: integer,
  program: bytes32,
  status: oneOf('active', 'closed', 'retired'),
})

/** `p2pledger.health.wire.contract_api.RowsReply` */
export interface RowsReply {
  tag: 191
  id: number
  height: number
  rows: Array<ProvenValue>
  order: Array<ProvenValue>
  anchor: Anchor
  next: Bytes | null
}
export const decodeRowsReply = tagged<RowsReply>(191, {
  id: integer,
  height: integer,
  rows: list(decodeProvenValue),
  order: list(decodeProvenValue),
  anchor: decodeAnchor,
  next: nullable(bytes),
})

/** `p2pledger.health.wire.contract_api.TrialReply` */
export interface TrialReply {
  tag: 194
  id: number
  code: number
  atOnce: number
}
export const decodeTrialReply = tagged<TrialReply>(194, {
  id: integer,
  code: integer,
  atOnce: integer,
})

/** `p2pledger.health.wire.feed_api.FeedItem` */
export interface FeedItem {
  executed: Executed
  isWhole: boolean
  proof: ReceiptProof
}
export const decodeFeedItem = record<FeedItem>({
  executed: decodeExecuted,
  isWhole: boolean,
  proof: decodeReceiptProof,
})

/** `p2pledger.health.wire.feed_api.Cursor` */
export interface Cursor {
  height: number
  index: number
}
export const decodeCursor = record<Cursor>({
  height: integer,
  index: integer,
})

/** `p2pledger.health.wire.feed_api.FeedReply` */
export interface FeedReply {
  tag: 52
  id: number
  items: Array<FeedItem>
  anchor: Anchor | null
  next: Cursor
}
export const decodeFeedReply = tagged<FeedReply>(52, {
  id: integer,
  items: list(decodeFeedItem),
  anchor: nullable(decodeAnchor),
  next: decodeCursor,
})

/** `p2pledger.network.ledger_api.CurrentReply` */
export interface CurrentReply {
  tag: 66
  id: number
  value: Bytes | null
}
export const decodeCurrentReply = tagged<CurrentReply>(66, {
  id: integer,
  value: nullable(bytes),
})

/** `p2pledger.network.ledger_api.NonceUseReply` */
export interface NonceUseReply {
  tag: 121
  id: number
  transaction: Bytes | null
  body: Bytes | null
  isOpen: boolean
  timeMs: number
  archivedMs: number
}
export const decodeNonceUseReply = tagged<NonceUseReply>(121, {
  id: integer,
  transaction: nullable(bytes32),
  body: nullable(bytes),
  isOpen: boolean,
  timeMs: integer,
  archivedMs: integer,
})

/** `p2pledger.network.status_api.StatusReply` */
export interface StatusReply {
  tag: 33
  id: number
  chain: Bytes
  version: string
  node: Bytes
  isReady: boolean
  epoch: number
  view: number
  isActive: boolean
  height: number
  executed: number
  blockTimeMs: number
  primary: string
  n: number
  f: number
  q: number
  pendingTransactions: number
  viewChanges: number
  equivocations: Array<Row>
  peers: Array<Row>
}
export const decodeStatusReply = tagged<StatusReply>(33, {
  id: integer,
  chain: bytes32,
  version: text,
  node: bytes32,
  isReady: boolean,
  epoch: integer,
  view: integer,
  isActive: boolean,
  height: integer,
  executed: integer,
  blockTimeMs: integer,
  primary: text,
  n: integer,
  f: integer,
  q: integer,
  pendingTransactions: integer,
  viewChanges: integer,
  equivocations: list(row),
  peers: list(row),
})
