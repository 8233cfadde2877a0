/** Log details, complaints and erasure letters at the custodian's vault (p2pledger/records/wire/privacy_wire.py). */

import { type Bytes, demand } from './bytes'
import { type Line } from './log'
import { type VaultLine, askVault } from './vault'
import { type Complaint, decodeDone, decodeExplainedReply } from './wire/privacy'
import { encodeComplain, encodeExplainLines, encodeExplainShown, encodeKeepErasureLetter } from './wire/log-requests'

export const LINES_AT_ONCE = 50
export const MESSAGE_CHARACTERS_MAX = 4_000

export interface Explanation { signedName: { name: string; signature: Bytes } | null; roles: string[]; classes: string[]; complaint: Complaint | null }

/** Returns an explanation for each line. The names' signatures are not checked yet. A vault of 0.4.0 needs `isOlderVault`. */
export async function explainLines(vault: VaultLine, pid: Bytes, lines: readonly Line[], isOlderVault: boolean): Promise<Explanation[]> {
  const encode = isOlderVault ? encodeExplainLines : encodeExplainShown
  const found = await askVault(vault, encode({ pid, lines: lines.map((line) => [line.pid ?? pid, line.number]) }), decodeExplainedReply)
  demand(found.lines.length === lines.length, 'the explanations of other lines')
  return found.lines.map(({ name, ...others }) => ({ signedName: name, ...others }))
}

export const complain = (vault: VaultLine, pid: Bytes, line: Line, message: string) => askVault(vault, encodeComplain({ pid, line: [line.pid ?? pid, line.number], text: message }), decodeDone)

export const deliverLetter = (vault: VaultLine, pid: Bytes, erasure: Bytes, letter: Bytes) => askVault(vault, encodeKeepErasureLetter({ pid, eraseId: erasure, letter }), decodeDone)
