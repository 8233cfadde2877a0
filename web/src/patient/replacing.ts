/**
 * Replacing a patient's keys at every hospital, so that a lost phone can do nothing.
 *
 * The wallet with the new secret is stored first, together with the members that remain to be asked (`replacing`). An
 * interruption therefore loses nothing, and the portal keeps warning about each member until it is done.
 */

import { type Bytes, demand, hex, random } from '../core/bytes'
import { Code, Explained, Refused, unless } from '../core/errors'
import { type Member } from '../core/founding'
import { type Persona, type Wallet, personaAt, withEntry } from '../core/keyring'
import { rotateKey } from '../core/operations'
import { decodeAccountReply } from '../core/wire/chain'
import { decodeKeyOwner } from '../core/wire/state'
import { deviceKey } from '../device'
import { type Kept, forget, keep, keepAll, kept } from '../keep'
import { type Ledger } from '../ledger'
import { words } from '../words'
import { reseal } from './resealing'
import { prepareSpareKeys } from './spare-keys'
import { fetchView } from './view'

export const successorOf = (wallet: Wallet): Wallet => ({ ...wallet, secret: random(32), former: [wallet.secret, ...wallet.former] })

/** Return the id for which a key signs, as a node says, or null. */
export const registeredId = (ledger: Ledger, persona: Persona): Promise<Bytes | null> =>
  ledger.ask(persona, async (session) => (await session.ask('account', decodeAccountReply)).identity)

/** Return the id that a key has or had, or null. Nodes of 0.2.0 refuse to prove that a key is unknown. */
export async function provenOwner(ledger: Ledger, persona: Persona) {
  const [owner] = (await ledger.ask(persona, (session) => ledger.rows(session, 'keyOwner', [persona.account])).catch(unless(Code.role))) ?? []
  const found = owner && decodeKeyOwner(owner)
  return found ? { id: found.id, isRetired: found.retired !== null } : null
}

/** Like `registeredId`, but a denial is checked against a proof, because it would leave the lost phone working. */
async function idOfLostKey(ledger: Ledger, persona: Persona): Promise<Bytes | null> {
  const pid = await registeredId(ledger, persona)
  if (pid) return pid
  const owner = await provenOwner(ledger, persona)
  return owner && !owner.isRetired ? owner.id : null
}

/** Throws Explained if every member says that the wallet's keys are not in use. */
export async function requireInUse(ledger: Ledger, members: readonly Member[], wallet: Wallet): Promise<void> {
  const failures: unknown[] = []
  for (const { organisation } of members) {
    if (await idOfLostKey(ledger, personaAt(wallet.secret, organisation)).catch((error) => void failures.push(error))) return
  }
  throw failures[0] ?? new Explained(words.lost.outdated)
}

/** Wait for the proof that the wallet's key controls the record at this hospital, and use that key from now on. */
export async function moveIn(ledger: Ledger, wallet: Wallet, hospital: Member, height: number): Promise<Bytes> {
  const { organisation } = hospital
  const view = await fetchView(ledger, personaAt(wallet.secret, organisation), 0, height)
  demand(view !== null, 'the new key is not registered')
  const [at, key] = [hex(organisation), await deviceKey(wallet.secret, organisation)]
  const [before, after] = [hex(((await kept(`key/${at}`)) ?? key).account), hex(key.account)]
  await prepareSpareKeys(wallet, hospital)
  const entries: Partial<Kept> = { house: at }
  entries[`key/${at}`] = key
  entries[`view/${after}`] = view
  entries[`given/${after}`] = await kept(`given/${before}`)
  entries[`shelves/${after}`] = await kept(`shelves/${before}`)
  await keepAll(entries)
  return view.pid
}

/** Remember to tell the patient that her earlier devices no longer work at this hospital. */
export const noteReplaced = async ({ name }: Member) => keep('replaced', [...((await kept('replaced')) ?? []), name])

/** Rotate whichever earlier key is in use: a member may have missed the last replacement too. Return the height. */
async function rotateTo(ledger: Ledger, wallet: Wallet, fresh: Persona): Promise<number | null> {
  for (const secret of wallet.former) {
    const old = personaAt(secret, fresh.organisation)
    const pid = await idOfLostKey(ledger, old)
    if (pid) return ledger.submit(old, rotateKey(pid, fresh), [fresh])
  }
  return null
}

/** Return the patient's id at this member, or null if she is not a patient there. */
async function replaceAt(ledger: Ledger, wallet: Wallet, member: Member): Promise<Bytes | null> {
  const fresh = personaAt(wallet.secret, member.organisation)
  const height = (await registeredId(ledger, fresh)) ? 0 : await rotateTo(ledger, wallet, fresh)
  if (height === null) return forget(`key/${hex(member.organisation)}`).then(() => null)
  const pid = await moveIn(ledger, wallet, member, height)
  await noteReplaced(member)
  return pid
}

/** Replace the key at each remaining member. Those that fail remain; throws only if no key was replaced. */
export async function replaceKeys(ledger: Ledger, wallet: Wallet, passphrase: string): Promise<void> {
  const failed = new Map<Member, unknown>()
  let { ids } = wallet
  for (const member of (await kept('replacing')) ?? []) {
    const pid = await replaceAt(ledger, wallet, member).catch((error) => void failed.set(member, error))
    if (pid) ids = withEntry(ids, member.organisation, pid)
  }
  await keepAll({ wallet: await reseal({ ...wallet, ids }, passphrase), replacing: failed.size ? [...failed.keys()] : undefined })
  const [error] = failed.values()
  if (error && ids === wallet.ids) throw error instanceof Refused && error.code === Code.frozen ? new Explained(words.lost.frozen) : error
}
