// Written by `python -m web.generate_wire` from the Python records. Do not edit.

import { type Bytes } from '../bytes'
import { bytes32, integer, list, nullable, tagged } from '../decoding'
import { bytes } from '../rows'

/** `p2pledger.health.wire.api.GuardiansReply` */
export interface GuardiansReply {
  tag: 57
  id: number
  guardianship: Bytes
  recovery: Bytes | null
}
export const decodeGuardiansReply = tagged<GuardiansReply>(57, {
  id: integer,
  guardianship: bytes,
  recovery: nullable(bytes),
})

/** `p2pledger.health.wire.api.SharesReply` */
export interface SharesReply {
  tag: 54
  id: number
  validator: Bytes
  index: number
  keyEpoch: number
  shareEpoch: number
  shares: Array<Bytes>
}
export const decodeSharesReply = tagged<SharesReply>(54, {
  id: integer,
  validator: bytes32,
  index: integer,
  keyEpoch: integer,
  shareEpoch: integer,
  shares: list(bytes),
})
