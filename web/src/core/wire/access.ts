// Written by `python -m web.generate_wire` from the Python records. Do not edit.

import { type Bytes } from '../bytes'
import { bytes16, bytes32, fixedBytes, integer, list, nullable, oneOf, record, tagged, tuple } from '../decoding'
import { text } from '../rows'

/** `p2pledger.health.consent.contracts.ActorOpening` */
export interface ActorOpening {
  salt: Bytes
  kind: 'group' | 'organisation' | 'person' | 'role'
  handle: Bytes
}
export const decodeActorOpening = record<ActorOpening>({
  salt: bytes32,
  kind: oneOf('group', 'organisation', 'person', 'role'),
  handle: bytes16,
})

/** `p2pledger.health.consent.contracts.AccessRequest` */
export interface AccessRequest {
  tag: 30
  accessId: Bytes
  organisation: Bytes
  pid: Bytes
  basis: Bytes | null
  purpose: string
  actorOpening: ActorOpening | null
  scopeCommit: Bytes
  nRecords: number
  compartments: Array<Bytes>
  labels: Array<Bytes>
  months: [number, number] | null
  readerEphX25519: Bytes
  pop: Bytes
  notAfterMs: number
  reasonCommit: Bytes | null
  classes: Array<Bytes>
  records: Array<Bytes>
  authors: Array<Bytes>
  encounters: Array<Bytes>
}
export const decodeAccessRequest = tagged<AccessRequest>(30, {
  accessId: bytes16,
  organisation: bytes16,
  pid: bytes16,
  basis: nullable(bytes16),
  purpose: text,
  actorOpening: nullable(decodeActorOpening),
  scopeCommit: bytes32,
  nRecords: integer,
  compartments: list(bytes16),
  labels: list(bytes16),
  months: nullable(tuple(integer, integer)),
  readerEphX25519: bytes32,
  pop: fixedBytes(64),
  notAfterMs: integer,
  reasonCommit: nullable(bytes32),
  classes: list(bytes16),
  records: list(bytes16),
  authors: list(bytes16),
  encounters: list(bytes16),
})

/** `p2pledger.health.access.contracts.Access` */
export interface Access {
  request: AccessRequest
  author: Bytes
  height: number
  decision: number
  basis: 'btg' | 'consent' | 'none' | 'owner' | 'paper' | 'policy' | 'proxy'
  consentId: Bytes | null
  cosigners: Array<Bytes>
}
export const decodeAccess = record<Access>({
  request: decodeAccessRequest,
  author: bytes32,
  height: integer,
  decision: integer,
  basis: oneOf('btg', 'consent', 'none', 'owner', 'paper', 'policy', 'proxy'),
  consentId: nullable(bytes16),
  cosigners: list(bytes32),
})
