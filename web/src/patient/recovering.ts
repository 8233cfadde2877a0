/** The way back after a lost phone takes days, so the browser keeps how far it is. */

import { readRecovery } from '../core/affairs'
import { equal, hex, random } from '../core/bytes'
import { unpack } from '../core/codec'
import { Code, WrongFile, unless } from '../core/errors'
import { type Approval, type Card, type Request, startRecovery, withApproval } from '../core/guardians'
import { type Wallet, personaAt, signerOf, withEntry } from '../core/keyring'
import { requestFor } from '../core/links'
import { finishRecovery } from '../core/operations'
import { bytes } from '../core/rows'
import { decodeGuardiansReply } from '../core/wire/recovery'
import { decodePatientRecovery } from '../core/wire/state'
import { keepKey, keptPersona } from '../device'
import { forget, keep, keepAll, kept } from '../keep'
import { type Ledger } from '../ledger'
import { memberOf } from '../names'
import { DAY_MS } from '../words'
import { withEarlierKeys } from './earlier'
import { moveIn, noteReplaced, registeredId } from './replacing'
import { reseal } from './resealing'

export interface Recovering {
  request: Request
  needed: number
  approvals: Approval[]
}
export type Stage = 'done' | 'stopped' | { dueMs: number }

/** Begin a recovery. The phone gets a key for every member, until a guardian's card says which ones it needs. */
export async function offerKeys(ledger: Ledger, wallet: Wallet): Promise<void> {
  const made = await Promise.all((await ledger.houses()).map((member) => keepKey(wallet.secret, member.organisation)))
  await keep('offered', { notAfterMs: ledger.nowMs() + 7 * DAY_MS, keys: made.map(({ organisation, account, box }) => ({ organisation, key: account, box })) })
}

/** Store a guardian's card or approval, or both. Throws if it is about another request; then nothing is stored. */
export const addAnswer = (chain: Uint8Array, { card, approval }: { card?: Card; approval?: Approval }): Promise<Recovering> =>
  navigator.locks.request('answers', async () => {
    const [offered, stored] = [await kept('offered'), await kept('recovering')]
    const known = stored ?? (card && offered && { request: requestFor(card, offered), needed: card.threshold, approvals: [] })
    if (!known) throw new WrongFile('an approval before any card')
    const approvals = approval ? withApproval(chain, known.request, known.approvals, approval) : known.approvals
    for (const [at, { escrow }] of (stored ? [] : card!.places).entries()) if (escrow) await keep(`escrow/${hex(known.request.places[at]!.key)}`, escrow)
    return keep('recovering', { ...known, approvals })
  })

/** Set this device up at each hospital where its key is now in place. `Earlier` fetches old keys that fail to arrive here. */
export async function finish(ledger: Ledger, { request }: Recovering, wallet: Wallet, passphrase: string): Promise<void> {
  const members = await ledger.houses()
  const fetched: `escrow/${string}`[] = []
  for (const { organisation, pid, key } of request.places) {
    const persona = { ...personaAt(wallet.secret, organisation), did: pid }
    if (!(await registeredId(ledger, persona))) continue // It was vetoed there, and is not listed as locked out.
    const escrow = await kept(`escrow/${hex(key)}`)
    const whole = escrow && (await withEarlierKeys(ledger, persona, wallet, escrow).catch(() => null))
    if (whole) fetched.push(`escrow/${hex(key)}`)
    wallet = { ...(whole ?? wallet), ids: withEntry(wallet.ids, organisation, pid) }
    await moveIn(ledger, wallet, memberOf(members, organisation)!, 0)
    await noteReplaced(memberOf(members, organisation)!)
  }
  const unused = members.filter(({ organisation }) => !wallet.ids.some(([at]) => equal(at, organisation)))
  await keepAll({ wallet: await reseal(wallet, passphrase), offered: undefined, recovering: undefined })
  await Promise.all([...fetched.map(forget), ...unused.map(({ organisation }) => forget(`key/${hex(organisation)}`))])
}

/** Do what is next at each organisation. A node that lies about the stage can delay it, and nothing else. */
export async function advance(ledger: Ledger, recovering: Recovering): Promise<Stage> {
  const stages: Stage[] = []
  for (const at of recovering.request.places.keys()) stages.push(await advanceAt(ledger, recovering, at))
  return stages.find((one) => typeof one === 'object') ?? (stages.includes('done') ? 'done' : 'stopped')
}

async function advanceAt(ledger: Ledger, { request, approvals }: Recovering, at: number): Promise<Stage> {
  const { organisation, pid, recovery } = request.places[at]!
  const persona = (await keptPersona(organisation))!
  const look = () => ledger.ask(persona, (session) => session.ask('guardians', decodeGuardiansReply, pid, null, recovery)).catch(unless(Code.role))
  let found = await look()
  const isNew = found === null
  if (isNew) {
    // The ledger takes a key once: after a veto it is refused.
    await ledger.submit(persona, startRecovery(request, at, approvals)).catch(unless(Code.duplicate, Code.suspended, Code.expired))
    found = await look()
  }
  if (found === null) return 'stopped'
  const fields = unpack(bytes(found.recovery))
  if (decodePatientRecovery(fields).progress === 'final') return 'done'
  const { dueMs } = readRecovery(recovery, fields)
  const anybody = { ...persona, ...signerOf(random(32)) } // the new key may send nothing until it is in place
  const height = isNew || ledger.nowMs() < dueMs ? null : await ledger.submit(anybody, finishRecovery(pid, recovery)).catch(unless(Code.timelock))
  if (height === null) return { dueMs }
  await ledger.ask(persona, (session) => ledger.provenWhen((values) => values.height >= height, () => ledger.proven(session, 'values', [])))
  return 'done'
}
