// Written by `python -m web.generate_wire` from the Python records. Do not edit.

import { type Bytes } from '../bytes'
import { bytes16, bytes32, fixedBytes, integer, list, nullable, oneOf, record, tagged, tuple } from '../decoding'
import { bytes, row, text, type Row } from '../rows'

/** `p2pledger.health.records.batches.CompartmentCount` */
export interface CompartmentCount {
  handle: Bytes
  count: number
}
export const decodeCompartmentCount = record<CompartmentCount>({
  handle: bytes16,
  count: integer,
})

/** `p2pledger.health.records.batches.RecordBatch` */
export interface RecordBatch {
  tag: 10
  batchId: Bytes
  pid: Bytes
  custodian: Bytes
  authorOrg: Bytes
  n: number
  root: Bytes
  compartments: Array<CompartmentCount>
  classes: Array<Bytes>
  labels: Array<Bytes>
  months: [number, number]
  schema: number
}
export const decodeRecordBatch = tagged<RecordBatch>(10, {
  batchId: bytes16,
  pid: bytes16,
  custodian: bytes16,
  authorOrg: bytes16,
  n: integer,
  root: bytes32,
  compartments: list(decodeCompartmentCount),
  classes: list(bytes16),
  labels: list(bytes16),
  months: tuple(integer, integer),
  schema: integer,
})

/** `p2pledger.health.records.batches.RecordedBatch` */
export interface RecordedBatch {
  terms: RecordBatch
  height: number
  timeMs: number
}
export const decodeRecordedBatch = record<RecordedBatch>({
  terms: decodeRecordBatch,
  height: integer,
  timeMs: integer,
})

/** `p2pledger.health.records.commitments.RecordLeaf` */
export interface RecordLeaf {
  index: number
  commitment: Bytes
  capsule: Bytes | null
  ciphertext: Bytes
  authorOrg: Bytes
  month: number
  compartments: Array<Bytes>
  resourceClass: Bytes | null
  labels: Array<Bytes>
  authors: Array<Bytes>
  encounter: Bytes | null
}
export const decodeRecordLeaf = record<RecordLeaf>({
  index: integer,
  commitment: bytes32,
  capsule: nullable(bytes32),
  ciphertext: bytes32,
  authorOrg: bytes16,
  month: integer,
  compartments: list(bytes16),
  resourceClass: nullable(bytes16),
  labels: list(bytes16),
  authors: list(bytes16),
  encounter: nullable(bytes16),
})

/** `p2pledger.health.records.commitments.RecordProof` */
export interface RecordProof {
  leaf: RecordLeaf
  size: number
  path: Array<Bytes>
}
export const decodeRecordProof = record<RecordProof>({
  leaf: decodeRecordLeaf,
  size: integer,
  path: list(bytes32),
})

/** `p2pledger.portal.record_copies.CopiedBatch` */
export interface CopiedBatch {
  batchId: Bytes
  manifest: Bytes
  records: Array<[RecordProof, Bytes]>
}
export const decodeCopiedBatch = record<CopiedBatch>({
  batchId: bytes16,
  manifest: bytes,
  records: list(tuple(decodeRecordProof, bytes)),
})

/** `p2pledger.records.manifest.ManifestEntry` */
export interface ManifestEntry {
  index: number
  object: Bytes
  salt: Bytes
  commitment: Bytes
  mediaType: string
  size: number
  resourceType: string
  resourceId: string | null
  clinicalDate: string | null
  month: number
  resourceClass: string
  labels: Array<string>
  compartment: Bytes
  encounter: string | null
  organisations: Array<string>
  capsule: Bytes | null
  authors: Array<string>
}
export const decodeManifestEntry = record<ManifestEntry>({
  index: integer,
  object: bytes32,
  salt: bytes32,
  commitment: bytes32,
  mediaType: text,
  size: integer,
  resourceType: text,
  resourceId: nullable(text),
  clinicalDate: nullable(text),
  month: integer,
  resourceClass: text,
  labels: list(text),
  compartment: bytes16,
  encounter: nullable(text),
  organisations: list(text),
  capsule: nullable(bytes32),
  authors: list(text),
})

/** `p2pledger.records.manifest.Manifest` */
export interface Manifest {
  batchId: Bytes
  pid: Bytes
  custodian: Bytes
  authorOrg: Bytes
  entries: Array<ManifestEntry>
  handles: Array<Row>
  schema: number
  erased: Array<Row>
  keyEpoch: number
}
export const decodeManifest = record<Manifest>({
  batchId: bytes16,
  pid: bytes16,
  custodian: bytes16,
  authorOrg: bytes16,
  entries: list(decodeManifestEntry),
  handles: list(row),
  schema: integer,
  erased: list(row),
  keyEpoch: integer,
})

/** `p2pledger.records.manifest._Sealed` */
export interface Sealed {
  algorithm: 1 | 2
  nonce: Bytes
  ciphertext: Bytes
  keys: Array<Bytes>
}
export const decodeSealed = record<Sealed>({
  algorithm: oneOf(1, 2),
  nonce: bytes,
  ciphertext: bytes,
  keys: list(bytes),
})

/** `p2pledger.health.threshold.capsule.Capsule` */
export interface Capsule {
  u: Bytes
  uBar: Bytes
  e: Bytes
  z: Bytes
  wrapped: Bytes
}
export const decodeCapsule = record<Capsule>({
  u: bytes32,
  uBar: bytes32,
  e: bytes32,
  z: bytes32,
  wrapped: fixedBytes(48),
})

/** `p2pledger.health.threshold.proofs.EqualLogs` */
export interface EqualLogs {
  e: Bytes
  z: Bytes
}
export const decodeEqualLogs = record<EqualLogs>({
  e: bytes32,
  z: bytes32,
})

/** `p2pledger.health.threshold.long_term.ReleasedShare` */
export interface ReleasedShare {
  image: Bytes
  proof: EqualLogs
}
export const decodeReleasedShare = record<ReleasedShare>({
  image: bytes32,
  proof: decodeEqualLogs,
})

/** `p2pledger.records.wire.patient_wire.PieceMark` */
export interface PieceMark {
  batchId: Bytes
  piece: number
  offset: number
}
export const decodePieceMark = record<PieceMark>({
  batchId: bytes16,
  piece: integer,
  offset: integer,
})

/** `p2pledger.records.wire.patient_wire.OwnReply` */
export interface OwnReply {
  tag: 80
  parts: Array<[PieceMark, Bytes]>
  rest: PieceMark | null
}
export const decodeOwnReply = tagged<OwnReply>(80, {
  parts: list(tuple(decodePieceMark, bytes)),
  rest: nullable(decodePieceMark),
})
