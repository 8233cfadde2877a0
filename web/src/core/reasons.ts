/** The written reason of an emergency, from a reason's file or an access slip (p2pledger/portal/reasons.py). */

import { type Bytes, equal, hex, unhex, utf8 } from './bytes'
import { ProofError } from './errors'
import { commit } from './operations'

/** Null unless the reader committed to these very words at the time. */
export function provenReason(file: string, commitment: Bytes): string | null {
  try {
    const { salt, reason } = JSON.parse(file)
    const isWhole = salt.length === 64 && typeof reason === 'string'
    return isWhole && equal(commit(unhex(salt), 'text/plain', utf8(reason)), commitment) ? reason : null
  } catch {
    return null
  }
}

/** Null where no slip is about this access; throws ProofError where those that are say something else. */
export function reasonAmong(slips: readonly string[], access: Bytes, commitment: Bytes): string | null {
  const about = slips.filter((slip) => slip.includes(`"access": "${hex(access)}"`))
  if (about.length === 0) return null
  const proven = about.map((slip) => provenReason(slip, commitment)).find((reason) => reason !== null)
  if (proven === undefined) throw new ProofError('another reason than the ledger has')
  return proven
}
