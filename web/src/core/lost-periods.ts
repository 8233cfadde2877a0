/** The periods for which a custodian's list of shown records may be incomplete, as after a rollback of its database. */

import { type Bytes } from './bytes'
import { unless } from './errors'
import { shownUnder } from './leases'
import { type Line } from './log'
import { type VaultLine, askVault } from './vault'
import { decodeGapsReply } from './wire/gaps'
import { encodeListGaps } from './wire/requests'
import { type AccessDetail } from './wire/vault'

/** The longest lease that any chain allows, and the time that its last request may take. */
const LEASE_MS_MAX = 320_000
const UNKNOWN_REQUEST = 1

export interface Period {
  /** 0 if the beginning is not known. */
  sinceMs: number
  untilMs: number
}

/** Fetch the periods that the custodian knows to be lost. A vault service of release 0.4.0 names none. */
export async function fetchGaps(vault: VaultLine, pid: Bytes): Promise<Period[]> {
  const reply = await askVault(vault, encodeListGaps({ pid }), decodeGapsReply).catch(unless(UNKNOWN_REQUEST))
  return reply?.gaps ?? []
}

const periodOf = (line: Line): Period => {
  const sinceMs = line.outageMs ?? line.timeMs
  return { sinceMs, untilMs: sinceMs + LEASE_MS_MAX }
}

/** Return whether records may have been shown under this line during a period. */
export const overlaps = (line: Line, period: Period): boolean =>
  periodOf(line).sinceMs <= period.untilMs && period.sinceMs <= periodOf(line).untilMs

/** Return the periods of the leases that have run out without a proof of their list. */
export const unprovenLeases = (lines: readonly Line[], details: readonly AccessDetail[], nowMs: number): Period[] =>
  lines
    .filter((line) => line.lease && (line.lease.head || periodOf(line).untilMs < nowMs))
    .filter((line) => shownUnder(line, details).proof !== 'proven')
    .map(periodOf)

/** Join overlapping periods, oldest first. */
export function joined(periods: readonly Period[]): Period[] {
  const result: Period[] = []
  for (const { sinceMs, untilMs } of periods.toSorted((a, b) => a.sinceMs - b.sinceMs)) {
    const last = result.at(-1)
    if (last && sinceMs <= last.untilMs) last.untilMs = Math.max(last.untilMs, untilMs)
    else result.push({ sinceMs, untilMs })
  }
  return result
}
