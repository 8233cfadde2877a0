/**
 * Group emergency accesses into openings, each of which gets one review. As in p2pledger/client/emergency_openings.py.
 *
 * An access names its records, so one opened chart takes several: for each search, each 256 records and each refresh.
 */

import { type Bytes, hex } from '../core/bytes'

export interface EmergencyRead {
  pid: Bytes
  organisation: Bytes
  /** One reader has an id for each device and each gateway. */
  person: Bytes
  /** The reader's account at our identity provider, if known. A name would not do: two people can share one. */
  subject?: string
  /** The time of the access, plus the time that the consortium allows for a review. */
  dueMs: number
}

/** As long as a session in the staff console lasts. */
const OPENING_MS = 8 * 3_600_000
/** OPERATIONS_MAX of p2pledger/primitives/limits.py, so that one transaction reviews a whole opening. */
const ACCESSES_MAX = 64

/** Return the accesses of each opening: one reader's to one patient, within eight hours. The most urgent comes first. */
export function openingsOf<T extends EmergencyRead>(accesses: readonly T[]): T[][] {
  const [openings, latest] = [[] as T[][], new Map<string, T[]>()]
  for (const access of accesses.toSorted((a, b) => a.dueMs - b.dueMs)) {
    const key = [hex(access.organisation), hex(access.pid), access.subject ?? hex(access.person)].join()
    const opening = latest.get(key)
    if (opening && access.dueMs - opening[0]!.dueMs < OPENING_MS && opening.length < ACCESSES_MAX) {
      opening.push(access)
    } else {
      openings.push([access])
      latest.set(key, openings.at(-1)!)
    }
  }
  return openings
}

/** Return the different commitments to a reason in an opening. */
export function reasonsOf(opening: readonly { reason: Bytes }[]): Bytes[] {
  return [...new Map(opening.map(({ reason }) => [hex(reason), reason])).values()]
}

/** Return the number and the kinds of the records in all of these accesses. */
export function totalOf<K>(rows: readonly { records: number; classes: K[] }[]): { records: number; classes: K[] } {
  return {
    records: rows.reduce((sum, one) => sum + one.records, 0),
    classes: [...new Set(rows.flatMap((one) => one.classes))],
  }
}

/** List the records of all accesses. Each of several gets a heading, which still counts its records if their titles are unknown. */
export function recordLinesOf<R>(
  cases: readonly { row: R; records: string[] }[],
  heading: (row: R) => string,
): { text: string; isHeading: boolean }[] {
  return cases.flatMap(({ row, records }) => [
    ...(cases.length > 1 ? [{ text: heading(row), isHeading: true }] : []),
    ...records.map((text) => ({ text, isHeading: false })),
  ])
}
