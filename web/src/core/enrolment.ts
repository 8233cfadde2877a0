/** A patient's enrolment status and history, read from proven values (p2pledger/health/enrolment/status.py). */

import { type Bytes } from './bytes'
import { type FirstBox } from './claim'
import { type Value } from './codec'
import { maybe } from './rows'
import { type Values } from './values'
import { decodeHistoryEntry, decodePatientStatus } from './wire/state'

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
  const status = values.version < ENROLMENT_VERSION ? null : maybe(decodePatientStatus, values.get('patientStatus', pid))
  if (!status) return null
  const { enrolledMs, history, paper, merged, direct, owner, firstBox } = status
  return {
    enrolledMs, entries: history, paper, merged: merged.map((merge) => merge.pid), direct, owner,
    firstBox: firstBox && { box: firstBox[0], wrapped: firstBox[1] },
  }
}

export function readEntry(pid: Bytes, value: Value): HistoryEntry {
  const { kind, timeMs, isByPatient, clerk, document, other } = decodeHistoryEntry(value)
  return { pid, kind, timeMs, isByPatient, clerk, document, other }
}
