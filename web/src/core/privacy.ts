/** Log details, complaints and erasure letters at the custodian's vault (p2pledger/vault/privacy_wire.py). */

import { type Bytes, demand } from './bytes'
import { type Line } from './log'
import { type Verdict } from './operations'
import { type Row, bytes, maybe, number, row, text } from './rows'
import { type VaultLine } from './vault'

const KINDS = { explain: [191, 190], complain: [192, 23], letter: [193, 23] } as const
export const LINES_AT_ONCE = 50
export const MESSAGE_CHARACTERS_MAX = 4_000

export interface Answer { verdict: Verdict; text: string; officer: string; timeMs: number }
export interface Complaint { text: string; timeMs: number; answer: Answer | null }
export interface Explanation { signedName: { name: string; signature: Bytes } | null; roles: string[]; classes: string[]; complaint: Complaint | null }

const answerOf = ([verdict, said, officer, timeMs]: Row): Answer => ({ verdict: text(verdict) as Verdict, text: text(said), officer: text(officer), timeMs: number(timeMs) })
const complaintOf = ([, said, timeMs, answer]: Row): Complaint => ({ text: text(said), timeMs: number(timeMs), answer: maybe((one) => answerOf(row(one)), answer) })

/** Returns an explanation for each line. The names' signatures are not checked yet. */
export async function explainLines(vault: VaultLine, pid: Bytes, lines: readonly Line[]): Promise<Explanation[]> {
  const [found] = await vault.askVault(KINDS.explain, pid, lines.map((line) => [line.pid ?? pid, line.number]))
  demand(row(found).length === lines.length, 'the explanations of other lines')
  return row(found).map(row).map(([name, roles, classes, complaint]) => ({
    signedName: maybe((one) => ({ name: text(row(one)[2]), signature: bytes(row(one)[3]) }), name),
    roles: row(roles).map(text),
    classes: row(classes).map(text),
    complaint: maybe((one) => complaintOf(row(one)), complaint),
  }))
}

export const complain = (vault: VaultLine, pid: Bytes, line: Line, message: string) => vault.askVault(KINDS.complain, pid, [line.pid ?? pid, line.number], message)

export const deliverLetter = (vault: VaultLine, pid: Bytes, erasure: Bytes, letter: Bytes) => vault.askVault(KINDS.letter, pid, erasure, letter)
