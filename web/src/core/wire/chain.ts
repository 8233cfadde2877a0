// Written by `python -m web.generate_wire` from the Python records. Do not edit.

import { type Bytes } from '../bytes'
import { boolean, bytes16, bytes32, fixedBytes, integer, list, nullable, oneOf, record, tagged, tuple } from '../decoding'
import { bytes, row, text, type Row } from '../rows'

/** `p2pledger.chain.genesis.Card` */
export interface Card {
  organisation: Bytes
  name: string
  kind: 'agency' | 'hospital' | 'insurer' | 'manufacturer' | 'pharmacy' | 'research'
  account: Bytes
  box: Bytes
  validator: Bytes
  node: Bytes
  certificate: Bytes
}
export const decodeCard = record<Card>({
  organisation: bytes16,
  name: text,
  kind: oneOf('agency', 'hospital', 'insurer', 'manufacturer', 'pharmacy', 'research'),
  account: bytes32,
  box: bytes32,
  validator: bytes32,
  node: bytes32,
  certificate: bytes,
})

/** `p2pledger.chain.genesis.Genesis` */
export interface Genesis {
  version: number
  name: string
  createdMs: number
  parameters: Row
  cards: Array<Card>
}
export const decodeGenesis = record<Genesis>({
  version: integer,
  name: text,
  createdMs: integer,
  parameters: row,
  cards: list(decodeCard),
})

/** `p2pledger.chain.genesis.SignedGenesis` */
export interface SignedGenesis {
  genesis: Genesis
  signatures: Array<Bytes>
}
export const decodeSignedGenesis = record<SignedGenesis>({
  genesis: decodeGenesis,
  signatures: list(fixedBytes(64)),
})

/** `p2pledger.chain.block.StateRoot` */
export interface StateRoot {
  height: number
  root: Bytes
}
export const decodeStateRoot = record<StateRoot>({
  height: integer,
  root: bytes32,
})

/** `p2pledger.chain.block.Header` */
export interface Header {
  version: number
  chain: Bytes
  epoch: number
  height: number
  parent: Bytes
  timeMs: number
  validatorsHash: Bytes
  nextValidatorsHash: Bytes | null
  parametersHash: Bytes
  batches: Array<Bytes>
  transactionRoot: Bytes
  unsettled: number
  executedHeight: number
  effectsRoots: Array<Bytes>
  stateRoots: Array<StateRoot>
}
export const decodeHeader = record<Header>({
  version: integer,
  chain: bytes32,
  epoch: integer,
  height: integer,
  parent: bytes32,
  timeMs: integer,
  validatorsHash: bytes32,
  nextValidatorsHash: nullable(bytes32),
  parametersHash: bytes32,
  batches: list(bytes32),
  transactionRoot: bytes32,
  unsettled: integer,
  executedHeight: integer,
  effectsRoots: list(bytes32),
  stateRoots: list(decodeStateRoot),
})

/** `p2pledger.consensus.messages.Vote` */
export interface Vote {
  seat: number
  signature: Bytes
}
export const decodeVote = record<Vote>({
  seat: integer,
  signature: fixedBytes(64),
})

/** `p2pledger.consensus.messages.Certificate` */
export interface Certificate {
  kind: 'commit' | 'prepare'
  epoch: number
  view: number
  height: number
  blockHash: Bytes
  votes: Array<Vote>
}
export const decodeCertificate = record<Certificate>({
  kind: oneOf('commit', 'prepare'),
  epoch: integer,
  view: integer,
  height: integer,
  blockHash: bytes32,
  votes: list(decodeVote),
})

/** `p2pledger.chain.validators.Validator` */
export interface Validator {
  id: Bytes
  node: Bytes
  organisation: Bytes
}
export const decodeValidator = record<Validator>({
  id: bytes32,
  node: bytes32,
  organisation: bytes16,
})

/** `p2pledger.chain.epoch_config.NextEpochConfig` */
export interface NextEpochConfig {
  rules: number
  epoch: number
  first: number
  validators: Array<Validator>
  parameters: Row
}
export const decodeNextEpochConfig = record<NextEpochConfig>({
  rules: integer,
  epoch: integer,
  first: integer,
  validators: list(decodeValidator),
  parameters: row,
})

/** `p2pledger.consensus.epoch_change.EpochChangeProof` */
export interface EpochChangeProof {
  last: Header
  certificate: Certificate
  charter: NextEpochConfig
}
export const decodeEpochChangeProof = record<EpochChangeProof>({
  last: decodeHeader,
  certificate: decodeCertificate,
  charter: decodeNextEpochConfig,
})

/** `p2pledger.network.epoch_api.PassagesReply` */
export interface PassagesReply {
  tag: 41
  id: number
  passages: Array<EpochChangeProof>
}
export const decodePassagesReply = tagged<PassagesReply>(41, {
  id: integer,
  passages: list(decodeEpochChangeProof),
})

/** `p2pledger.state.tree.StateProof` */
export interface StateProof {
  leaves: Array<[Bytes, Bytes]>
  path: Array<Bytes>
}
export const decodeStateProof = record<StateProof>({
  leaves: list(tuple(bytes32, bytes32)),
  path: list(bytes32),
})

/** `p2pledger.health.wire.bulk_read_api.ProvenValue` */
export interface ProvenValue {
  key: Bytes
  value: Bytes | null
  proof: StateProof
}
export const decodeProvenValue = record<ProvenValue>({
  key: bytes,
  value: nullable(bytes),
  proof: decodeStateProof,
})

/** `p2pledger.consensus.anchor.Anchor` */
export interface Anchor {
  headers: Array<Header>
  certificate: Certificate
}
export const decodeAnchor = record<Anchor>({
  headers: list(decodeHeader),
  certificate: decodeCertificate,
})

/** `p2pledger.health.wire.bulk_read_api.ValuesReply` */
export interface ValuesReply {
  tag: 83
  id: number
  height: number
  values: Array<ProvenValue>
  anchor: Anchor
  isCut: boolean
}
export const decodeValuesReply = tagged<ValuesReply>(83, {
  id: integer,
  height: integer,
  values: list(decodeProvenValue),
  anchor: decodeAnchor,
  isCut: boolean,
})

/** `p2pledger.network.ledger_api.Challenge` */
export interface Challenge {
  tag: 1
  chain: Bytes
  nonce: Bytes
}
export const decodeChallenge = tagged<Challenge>(1, {
  chain: bytes32,
  nonce: bytes32,
})

/** `p2pledger.network.ledger_api.Failure` */
export interface Failure {
  tag: 30
  id: number
  code: number
  detail: string
}
export const decodeFailure = tagged<Failure>(30, {
  id: integer,
  code: integer,
  detail: text,
})

/** `p2pledger.network.ledger_api.AccountReply` */
export interface AccountReply {
  tag: 37
  id: number
  role: string
  nextNonce: number
  identity: Bytes | null
}
export const decodeAccountReply = tagged<AccountReply>(37, {
  id: integer,
  role: text,
  nextNonce: integer,
  identity: nullable(bytes16),
})

/** `p2pledger.network.ledger_api.OrganisationsReply` */
export interface OrganisationsReply {
  tag: 53
  id: number
  organisations: Array<[Bytes, string, 'agency' | 'hospital' | 'insurer' | 'manufacturer' | 'pharmacy' | 'research']>
}
export const decodeOrganisationsReply = tagged<OrganisationsReply>(53, {
  id: integer,
  organisations: list(tuple(bytes16, text, oneOf('agency', 'hospital', 'insurer', 'manufacturer', 'pharmacy', 'research'))),
})

/** `p2pledger.chain.receipt.ChainReceipt` */
export interface ChainReceipt {
  height: number
  index: number
  transaction: Bytes
  code: number
  eventsHash: Bytes
}
export const decodeChainReceipt = record<ChainReceipt>({
  height: integer,
  index: integer,
  transaction: bytes32,
  code: integer,
  eventsHash: bytes32,
})

/** `p2pledger.chain.receipt.Executed` */
export interface Executed {
  receipt: ChainReceipt
  events: Array<Bytes> | null
}
export const decodeExecuted = record<Executed>({
  receipt: decodeChainReceipt,
  events: nullable(list(bytes)),
})

/** `p2pledger.chain.receipt.ReceiptProof` */
export interface ReceiptProof {
  size: number
  path: Array<Bytes>
}
export const decodeReceiptProof = record<ReceiptProof>({
  size: integer,
  path: list(bytes32),
})

/** `p2pledger.consensus.anchor.ReceiptEvidence` */
export interface ReceiptEvidence {
  executed: Executed
  proof: ReceiptProof
  anchor: Anchor
}
export const decodeReceiptEvidence = record<ReceiptEvidence>({
  executed: decodeExecuted,
  proof: decodeReceiptProof,
  anchor: decodeAnchor,
})

/** `p2pledger.network.ledger_api.ReceiptReply` */
export interface ReceiptReply {
  tag: 32
  id: number
  executed: Executed
  evidence: ReceiptEvidence | null
}
export const decodeReceiptReply = tagged<ReceiptReply>(32, {
  id: integer,
  executed: decodeExecuted,
  evidence: nullable(decodeReceiptEvidence),
})

/** `p2pledger.health.wire.api.LogReply` */
export interface LogReply {
  tag: 36
  id: number
  pid: Bytes
  height: number
  lines: Array<Bytes>
  head: Bytes | null
  proof: StateProof
  anchor: Anchor
  newer: Array<Bytes>
  releases: Array<Bytes>
}
export const decodeLogReply = tagged<LogReply>(36, {
  id: integer,
  pid: bytes16,
  height: integer,
  lines: list(bytes),
  head: nullable(bytes),
  proof: decodeStateProof,
  anchor: decodeAnchor,
  newer: list(bytes),
  releases: list(bytes),
})

/** `p2pledger.health.wire.held_lines_api.HeldLinesReply` */
export interface HeldLinesReply {
  tag: 179
  id: number
  lines: Array<[number, Bytes]>
}
export const decodeHeldLinesReply = tagged<HeldLinesReply>(179, {
  id: integer,
  lines: list(tuple(integer, bytes)),
})

/** `p2pledger.records.wire.wire.Failed` */
export interface Failed {
  tag: 21
  code: number
  detail: string
}
export const decodeFailed = tagged<Failed>(21, {
  code: integer,
  detail: text,
})
