/** Log details, complaints and erasure letters at the custodian's vault (p2pledger/vault/privacy_wire.py). */

import { type Bytes, demand } from './bytes'
import { type Line } from './log'
import { type VaultLine, askVault } from './vault'
import { type Complaint, decodeDone, decodeExplainedReply } from './wire/privacy'

const QUESTIONS = { explain: 191, complain: 192, letter: 193 }
export const LINES_AT_ONCE = 50
export const MESSAGE_CHARACTERS_MAX = 4_000

export interface Explanation { signedName: { name: string; signature: Bytes } | null; roles: string[]; classes: string[]; complaint: Complaint | null }

/** Returns an explanation for each line. The names' signatures are not checked yet. */
export async function explainLines(vault: VaultLine, pid: Bytes, lines: readonly Line[]): Promise<Explanation[]> {
  const found = await askVault(vault, QUESTIONS.explain, decodeExplainedReply, pid, lines.map((line) => [line.pid ?? pid, line.number]))
  demand(found.lines.length === lines.length, 'the explanations of other lines')
  return found.lines.map(({ name, ...others }) => ({ signedName: name, ...others }))
}

export const complain = (vault: VaultLine, pid: Bytes, line: Line, message: string) => askVault(vault, QUESTIONS.complain, decodeDone, pid, [line.pid ?? pid, line.number], message)

export const deliverLetter = (vault: VaultLine, pid: Bytes, erasure: Bytes, letter: Bytes) => askVault(vault, QUESTIONS.letter, decodeDone, pid, erasure, letter)
