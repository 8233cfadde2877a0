// Written by `python -m web.generate_wire` from the Python records. Do not edit.

import { type Bytes } from '../bytes'
import { nullable, tagged } from '../decoding'
import { bytes } from '../rows'

/** `p2pledger.records.wire.wallet_wire.WalletCopyReply` */
export interface WalletCopyReply {
  tag: 266
  sealed: Bytes | null
}
export const decodeWalletCopyReply = tagged<WalletCopyReply>(266, {
  sealed: nullable(bytes),
})
