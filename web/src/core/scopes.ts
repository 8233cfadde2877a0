/** The records that a vault access covers, verified against the log (p2pledger/custodian/service/access_scopes.py). */

import { type Bytes, concat, demand, equal, hex } from './bytes'
import { pack } from './codec'
import { sha256 } from './crypto'
import { type Line } from './log'
import { bytes, number, row } from './rows'
import { type VaultLine } from './vault'

const GET_SCOPE = [194, 191] as const
const SALT_BYTES = 32
type Ref = [batch: Bytes, index: number]

const inOrder = ([a, i]: Ref, [b, j]: Ref) => (equal(a, b) ? i - j : hex(a) < hex(b) ? -1 : 1)

/** Return null if the vault has no list for this line. Throws ProofError if it sends another list than the reader's. */
export async function fetchScope(vault: VaultLine, pid: Bytes, line: Pick<Line, 'pid' | 'number' | 'scope'>): Promise<Ref[] | null> {
  const [found] = await vault.askVault(GET_SCOPE, pid, [line.pid, line.number])
  if (found === null) return null
  const [salt, records] = row(found)
  const refs = row(records).map(row).map(([batch, index]): Ref => [bytes(batch), number(index)]).sort(inOrder)
  demand(bytes(salt).length === SALT_BYTES && equal(sha256(concat(bytes(salt), pack(refs))), bytes(line.scope)), 'the records of another access')
  return refs
}
