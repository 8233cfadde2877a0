/** A patient's enrolment status and history, read from proven values (p2pledger/health/enrolment/status.py). */

import { type Bytes } from './bytes'
import { type FirstBox } from './claim'
import { type Row, bytes, maybe, number, row, text } from './rows'
import { type Values } from './values'

export type HistoryKind = 'enrolled' | 'paper-consent' | 'objection' | 'paper-withdrawn' | 'code-issued' | 'claimed' | 'merged' | 'separated' | 'recovery-code' | 'recovered'

export interface HistoryEntry {
  pid: Bytes
  kind: HistoryKind
  timeMs: number
  isByPatient?: boolean
  clerk?: Bytes | null
  /** The hash of the paper form. */
  document?: Bytes | null
  /** The identity that was merged or separated. */
  other?: Bytes | null
}

export interface Status {
  enrolledMs: number | null
  /** The number of entries in the history, so that none can be left out. */
  entries: number
  /** The ids of the consents that the hospital recorded. */
  paper: readonly Bytes[]
  merged: readonly Bytes[]
  direct: readonly Bytes[]
  /** The identity whose key has claimed this duplicate. */
  owner: Bytes | null
  firstBox: FirstBox | null
}

/** The first protocol version in which a hospital can enrol patients. */
export const ENROLMENT_VERSION = 3

/** Returns null for a patient who registered with their own key and was never merged. */
export function readStatus(values: Values, pid: Bytes): Status | null {
  const status = values.version < ENROLMENT_VERSION ? null : maybe(row, values.get('patientStatus', pid))
  if (!status) return null
  const [enrolledMs, , entries, paper, merged, direct, , owner, firstBox] = status
  return {
    enrolledMs: maybe(number, enrolledMs), entries: number(entries), paper: row(paper).map(bytes),
    merged: row(merged).map((merge) => bytes(row(merge)[0])), direct: row(direct).map(bytes), owner: maybe(bytes, owner),
    firstBox: firstBox === null ? null : { box: bytes(row(firstBox)[0]), wrapped: bytes(row(firstBox)[1]) },
  }
}

export const readEntry = (pid: Bytes, [kind, timeMs, , , isByPatient, clerk, document, , other]: Row): HistoryEntry => ({
  pid, kind: text(kind) as HistoryKind, timeMs: number(timeMs), isByPatient: isByPatient === true,
  clerk: maybe(bytes, clerk), document: maybe(bytes, document), other: maybe(bytes, other),
})
