// Written by `python -m web.generate_wire` from the Python records. Do not edit.

import { type Bytes } from '../bytes'
import { boolean, bytes16, bytes32, integer, list, nullable, oneOf, record, tagged, tuple } from '../decoding'
import { bytes, text } from '../rows'
import { decodeNamedReader, decodeRestrict, type NamedReader, type Restrict } from './state'

/** `p2pledger.records.wire.details_wire.Requestor` */
export interface Requestor {
  organisation: Bytes
  did: Bytes | null
  issuer: string
  subject: string
  application: string
  address: string
}
export const decodeRequestor = record<Requestor>({
  organisation: bytes16,
  did: nullable(bytes16),
  issuer: text,
  subject: text,
  application: text,
  address: text,
})

/** `p2pledger.records.wire.details_wire.AccessDetail` */
export interface AccessDetail {
  id: Bytes
  pid: Bytes
  timeMs: number
  action: 'create' | 'history-instance' | 'operation' | 'read' | 'search-type' | 'update' | 'vread'
  result: 'done' | 'refused' | 'unknown'
  requestor: Requestor
  purpose: string
  server: string
  request: string
  search: string
  mayNameOthers: boolean
  records: Array<string>
  accessIds: Array<Bytes>
  isJournalled: boolean
}
export const decodeAccessDetail = record<AccessDetail>({
  id: bytes16,
  pid: bytes16,
  timeMs: integer,
  action: oneOf('create', 'history-instance', 'operation', 'read', 'search-type', 'update', 'vread'),
  result: oneOf('done', 'refused', 'unknown'),
  requestor: decodeRequestor,
  purpose: text,
  server: text,
  request: text,
  search: text,
  mayNameOthers: boolean,
  records: list(text),
  accessIds: list(bytes16),
  isJournalled: boolean,
})

/** `p2pledger.records.wire.details_wire.DetailsReply` */
export interface DetailsReply {
  tag: 100
  details: Array<AccessDetail>
  total: number
}
export const decodeDetailsReply = tagged<DetailsReply>(100, {
  details: list(decodeAccessDetail),
  total: integer,
})

/** `p2pledger.records.wire.effects_wire.AudienceRow` */
export interface AudienceRow {
  reader: NamedReader | null
  organisation: Bytes | null
  roles: Array<'auditor' | 'claims' | 'clerk' | 'nurse' | 'paramedic' | 'pharmacist' | 'physician' | 'researcher' | 'therapist'>
  namedIn: Bytes | null
}
export const decodeAudienceRow = record<AudienceRow>({
  reader: nullable(decodeNamedReader),
  organisation: nullable(bytes),
  roles: list(oneOf('auditor', 'claims', 'clerk', 'nurse', 'paramedic', 'pharmacist', 'physician', 'researcher', 'therapist')),
  namedIn: nullable(bytes),
})

/** `p2pledger.records.wire.effects_wire.SightRow` */
export interface SightRow {
  extents: ['all' | 'none' | 'some', 'all' | 'none' | 'some']
  otherwise: ['all' | 'none' | 'some', 'all' | 'none' | 'some']
  through: Array<Bytes | null>
  limitedBy: Array<Bytes>
}
export const decodeSightRow = record<SightRow>({
  extents: tuple(oneOf('all', 'none', 'some'), oneOf('all', 'none', 'some')),
  otherwise: tuple(oneOf('all', 'none', 'some'), oneOf('all', 'none', 'some')),
  through: list(nullable(bytes)),
  limitedBy: list(bytes),
})

/** `p2pledger.records.wire.effects_wire.EffectRow` */
export interface EffectRow {
  audience: AudienceRow
  purposes: Array<string>
  sight: SightRow
  before: SightRow | null
}
export const decodeEffectRow = record<EffectRow>({
  audience: decodeAudienceRow,
  purposes: list(text),
  sight: decodeSightRow,
  before: nullable(decodeSightRow),
})

/** `p2pledger.records.wire.effects_wire.Conversion` */
export interface Conversion {
  consentId: Bytes
  restrictions: Array<Restrict>
}
export const decodeConversion = record<Conversion>({
  consentId: bytes,
  restrictions: list(decodeRestrict),
})

/** `p2pledger.records.wire.effects_wire.EffectsReply` */
export interface EffectsReply {
  tag: 184
  rows: Array<EffectRow>
  hasUnknownReaders: boolean
  signAgain: Array<Conversion>
  replacingDefault: Array<Bytes>
}
export const decodeEffectsReply = tagged<EffectsReply>(184, {
  rows: list(decodeEffectRow),
  hasUnknownReaders: boolean,
  signAgain: list(decodeConversion),
  replacingDefault: list(bytes),
})

/** `p2pledger.records.wire.effects_wire.PreviewReply` */
export interface PreviewReply {
  tag: 185
  changes: Array<EffectRow>
  hasUnknownReaders: boolean
  stillOpen: Array<EffectRow>
  obstacles: Array<Bytes>
  breakGlass: 'named' | 'never' | 'policy' | null
}
export const decodePreviewReply = tagged<PreviewReply>(185, {
  changes: list(decodeEffectRow),
  hasUnknownReaders: boolean,
  stillOpen: list(decodeEffectRow),
  obstacles: list(bytes),
  breakGlass: nullable(oneOf('named', 'never', 'policy')),
})

/** `p2pledger.records.wire.effects_wire.VisitsReply` */
export interface VisitsReply {
  tag: 186
  visits: Array<Array<Bytes>>
  unclear: Array<Bytes>
}
export const decodeVisitsReply = tagged<VisitsReply>(186, {
  visits: list(list(bytes16)),
  unclear: list(bytes16),
})

/** `p2pledger.records.wire.effects_wire.EssentialsReply` */
export interface EssentialsReply {
  tag: 187
  classes: Array<Bytes>
}
export const decodeEssentialsReply = tagged<EssentialsReply>(187, {
  classes: list(bytes16),
})

/** `p2pledger.records.wire.effects_wire.RecordHandlesReply` */
export interface RecordHandlesReply {
  tag: 473
  records: Array<Array<Bytes>>
}
export const decodeRecordHandlesReply = tagged<RecordHandlesReply>(473, {
  records: list(list(bytes16)),
})

/** `p2pledger.health.records.commitments.RecordRef` */
export interface RecordRef {
  batchId: Bytes
  index: number
}
export const decodeRecordRef = record<RecordRef>({
  batchId: bytes16,
  index: integer,
})

/** `p2pledger.records.wire.privacy_wire.AccessScope` */
export interface AccessScope {
  salt: Bytes
  records: Array<RecordRef>
}
export const decodeAccessScope = record<AccessScope>({
  salt: bytes32,
  records: list(decodeRecordRef),
})

/** `p2pledger.records.wire.privacy_wire.ScopeReply` */
export interface ScopeReply {
  tag: 191
  scope: AccessScope | null
}
export const decodeScopeReply = tagged<ScopeReply>(191, {
  scope: nullable(decodeAccessScope),
})
