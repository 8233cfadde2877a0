/** Checks the records that a gateway showed under a lease against the hash in the proven log (p2pledger/records/audit/leases.py). */

import { equal } from './bytes'
import { pack } from './codec'
import { tagged } from './crypto'
import { type Line } from './log'
import { type AccessDetail } from './wire/vault'

const ANSWER = 'p2pl/lease-answer/1'

export interface ShownList {
  /** Each once, as `Type/id`, with `/_history/version` if that is known. */
  records: string[]
  /** `stated`: the log has no hash for this access, so the list is only the custodian's statement. */
  proof: 'proven' | 'stated' | 'mismatch'
}

/** `details` are all of the patient's, in the custodian's order (`fetchDetailRows`). */
export function shownUnder(line: Line, details: readonly AccessDetail[]): ShownList {
  // An access and its late report share only the last 8 bytes of their ids.
  const from = line.lease ? 0 : 8
  const isOurs = (one: AccessDetail) => one.accessIds.some((id) => equal(id.subarray(from), line.access.subarray(from)))
  const answers = details.filter((one) => isOurs(one) && !['create', 'update'].includes(one.action))
  const records = [...new Set(answers.flatMap((one) => one.records))]
  if (!line.lease?.head) return { records, proof: 'stated' }
  let head = tagged(ANSWER, pack([line.access]))
  for (const one of answers) head = tagged(ANSWER, pack([head, one.id, one.timeMs, one.action, one.records]))
  return { records, proof: equal(head, line.lease.head) && records.length === line.records ? 'proven' : 'mismatch' }
}
