// Written by `python -m web.generate_wire` from the Python records. Do not edit.

import { integer, list, record, tagged } from '../decoding'

/** `p2pledger.records.wire.details_wire.DetailGap` */
export interface DetailGap {
  sinceMs: number
  untilMs: number
}
export const decodeDetailGap = record<DetailGap>({
  sinceMs: integer,
  untilMs: integer,
})

/** `p2pledger.records.wire.details_wire.GapsReply` */
export interface GapsReply {
  tag: 381
  gaps: Array<DetailGap>
}
export const decodeGapsReply = tagged<GapsReply>(381, {
  gaps: list(decodeDetailGap),
})
