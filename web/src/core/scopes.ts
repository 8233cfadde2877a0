/** The records that a vault access covers, verified against the log (p2pledger/custodian/access_log/scopes.py). */

import { type Bytes, concat, demand, equal, hex } from './bytes'
import { pack } from './codec'
import { sha256 } from './crypto'
import { type Line } from './log'
import { bytes } from './rows'
import { type VaultLine, askVault } from './vault'
import { decodeScopeReply } from './wire/vault'
import { encodeGetScope } from './wire/requests'

type Ref = [batch: Bytes, index: number]

const inOrder = ([a, i]: Ref, [b, j]: Ref) => (equal(a, b) ? i - j : hex(a) < hex(b) ? -1 : 1)

/** Return null if the vault has no list for this line. Throws ProofError if it sends another list than the reader's. */
export async function fetchScope(vault: VaultLine, pid: Bytes, line: Pick<Line, 'pid' | 'number' | 'scope'>): Promise<Ref[] | null> {
  const { scope } = await askVault(vault, encodeGetScope({ pid, line: [line.pid, line.number] }), decodeScopeReply)
  if (scope === null) return null
  const refs = scope.records.map(({ batchId, index }): Ref => [batchId, index]).sort(inOrder)
  demand(equal(sha256(concat(scope.salt, pack(refs))), bytes(line.scope)), 'the records of another access')
  return refs
}
