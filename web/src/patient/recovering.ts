/** The way back after a lost phone takes days, so the browser keeps how far it is. */

import { readRecovery } from '../core/affairs'
import { random } from '../core/bytes'
import { unpack } from '../core/codec'
import { Code, unless } from '../core/errors'
import { type Approval, type Request, startRecovery } from '../core/guardians'
import { signerOf } from '../core/keyring'
import { finishRecovery } from '../core/operations'
import { bytes, row } from '../core/rows'
import { keptPersona } from '../device'
import { type Ledger } from '../ledger'

export interface Recovering {
  request: Request
  needed: number
  approvals: Approval[]
  /** For objecting, as the card says. */
  delayMs?: number
  /** Once it has begun. */
  dueMs?: number
}
export type Stage = 'done' | 'stopped' | { dueMs: number }

/** Do what is next at each organisation. A node that lies about the stage can delay it, and nothing else. */
export async function advance(ledger: Ledger, recovering: Recovering): Promise<Stage> {
  const stages: Stage[] = []
  for (const at of recovering.request.places.keys()) stages.push(await advanceAt(ledger, recovering, at))
  return stages.find((one) => typeof one === 'object') ?? (stages.includes('done') ? 'done' : 'stopped')
}

async function advanceAt(ledger: Ledger, { request, approvals }: Recovering, at: number): Promise<Stage> {
  const { organisation, pid, recovery } = request.places[at]!
  const persona = (await keptPersona(organisation))!
  const look = () => ledger.ask(persona, (session) => session.call('guardians', pid, null, recovery)).catch(unless(Code.role))
  let found = await look()
  const isNew = found === null
  if (isNew) {
    // The ledger takes a key once: after a veto it is refused.
    await ledger.submit(persona, startRecovery(request, at, approvals)).catch(unless(Code.duplicate, Code.suspended, Code.expired))
    found = await look()
  }
  if (found === null) return 'stopped'
  const fields = row(unpack(bytes(found[1])))
  if (fields[6] === 'final') return 'done'
  const { dueMs } = readRecovery(recovery, fields)
  const anybody = { ...persona, ...signerOf(random(32)) } // the new key may send nothing until it is in place
  const height = isNew || ledger.nowMs() < dueMs ? null : await ledger.submit(anybody, finishRecovery(pid, recovery)).catch(unless(Code.timelock))
  if (height === null) return { dueMs }
  await ledger.ask(persona, (session) => ledger.provenWhen((values) => values.height >= height, () => ledger.proven(session, 'values', [])))
  return 'done'
}
