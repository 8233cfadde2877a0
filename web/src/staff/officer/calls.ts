/** The officer's calls (p2pledger/portal/staff/officer). */

import { dateText } from '../../clinical/fhir'
import { type Verdict } from '../../core/operations'
import { type Complaint } from '../../core/wire/privacy'
import { type CorrectionAnswer } from '../../core/wire/rights'
import { words } from '../../words'
import { roleName, told } from '../words'

export interface LogRow {
  pid: string
  sequence: number
  access: string
  timeMs: number
  patient: string
  reader: string
  role: string
  organisation: string
  purpose: string
  outcome: keyof typeof OUTCOME_TONES
  why: string
  records: number
  classes: (keyof typeof words.entry.classes)[]
}
export interface LogPage { rows: LogRow[]; verdicts: Record<string, Verdict>; total: number; fromMs: number | null; untilMs: number; gaps: string[] }
export interface Case { row: LogRow; subject: string | null; patientName: string | null; birthDate: string | null; records: string[]; reason: string | null; verdict: Verdict | null; findings: string | null; reviewer: string | null }
export interface Queued extends Complaint { pid: string; sequence: number }
export interface QueuedCorrection { pid: string; id: string; patient: string; patientName: string | null; birthDate: string | null; proxy: string | null; record: string; title: string; text: string; timeMs: number; answer: CorrectionAnswer | null }
export interface DeletionCase { patient: string; patientName: string | null; birthDate: string | null; isOurs: boolean; records: string[] | null; remainingCopies: number; decidedBy: string | null; isInterrupted: boolean }

export const VERDICTS: Record<Verdict, string> = told.reviews.verdicts
export const VERDICT_TONES: Record<Verdict, string> = { justified: 'success', unjustified: 'danger', unclear: 'warning' }
export const OUTCOME_TONES = { allowed: 'success', emergency: 'danger', refused: '', 'shown in an outage': 'warning' }

export const employmentOf = (row: LogRow): string => [...row.role.split(', ').map(roleName), row.organisation].filter(Boolean).join(', ')
export const patientOf = (number: string, name: string | null, birthDate: string | null): string => (name ? `${name} (${number})` : number) + (birthDate ? `, ${told.fields.born(dateText(birthDate))}` : '')

export function recordsOf({ records, classes }: Pick<LogRow, 'records' | 'classes'>): string {
  const kinds = classes.map((one) => words.entry.classes[one]).join(', ')
  return records ? `${words.count(records)}${kinds && ': '}${kinds}` : told.log.none
}
