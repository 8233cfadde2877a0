/** Using a code from a hospital's desk or letter: to claim a record, or to get it back after a lost phone. */

import { type Bytes, equal, fail } from '../core/bytes'
import { type ClaimCode, type IssuedCode, allowDeskRecovery, claim, parseCode, readIssuedCode, readRecoveryCode, reclaim, wrap } from '../core/claim'
import { Code, Explained, Refused, unless } from '../core/errors'
import { type Member } from '../core/founding'
import { type Wallet, personaAt, seedOf, withEntry } from '../core/keyring'
import { type Session } from '../core/session'
import { forget, keep, kept } from '../keep'
import { type Ledger } from '../ledger'
import { memberOf } from '../names'
import { shown, words } from '../words'
import { moveIn, noteReplaced, registeredId } from './replacing'
import { reseal } from './resealing'

const told = words.claim
/** A code from the desk can be scanned before a checkpoint proves it. */
const LOOKUP_TRIES = 5

export interface UsableClaim { code: ClaimCode; hospital: Member; issued: IssuedCode }
/** Plain data, because the browser keeps it during the waiting time. */
export interface UsableRecovery { typed: string; hospital: Member; pid: Bytes; dueMs: number }

async function lookUpOnce(ledger: Ledger, session: Session, code: ClaimCode, typed: string): Promise<UsableClaim | UsableRecovery | null> {
  const hospitalOf = async (custodian: Bytes) => memberOf(await ledger.members(session, [custodian]), custodian) ?? fail('an unknown hospital')
  const [issued] = (await ledger.rows(session, 'claimCode', [code.signer.account])).map(readIssuedCode)
  if (issued) {
    if (issued.replacedMs !== null) throw new Explained(told.replaced(shown.moment(issued.replacedMs)))
    if (issued.usedMs === null && ledger.nowMs() >= issued.expiresMs) throw new Explained(told.expired)
    if (issued.usedMs !== null && !(await kept('wallet'))) throw new Explained(told.used(shown.moment(issued.usedMs)))
    return { code, issued, hospital: await hospitalOf(issued.custodian) }
  }
  const [recovery] = (await ledger.rows(session, 'recoveryCode', [code.signer.account])).map(readRecoveryCode)
  return recovery ? { typed, pid: recovery.pid, dueMs: recovery.dueMs, hospital: await hospitalOf(recovery.custodian) } : null
}

/** Return what a code was issued for. Throws Explained if it cannot be used. */
export async function lookUp(ledger: Ledger, typed: string): Promise<UsableClaim | UsableRecovery> {
  const code = parseCode(typed)
  if (!code) throw new Explained(told.mistyped)
  const symbols = typed.replace(/[^\p{L}\p{N}]/gu, '').toUpperCase()
  const waiting = await kept('recoveryCode')
  if (waiting?.typed === symbols) return waiting // The chain forgets a used code, and this device may have been interrupted.
  for (let tried = 0; tried < LOOKUP_TRIES; tried++) {
    await new Promise((done) => setTimeout(done, 500 * tried))
    // Nodes of earlier releases refuse to look codes up, and their chains have none.
    const found = await ledger.ask(code.signer, (session) => lookUpOnce(ledger, session, code, symbols)).catch(unless(Code.role))
    if (found) return found
  }
  throw new Explained(told.unknown)
}

const explaining = (sentences: Record<number, string>) => (error: unknown): never => {
  throw error instanceof Refused && error.code in sentences ? new Explained(sentences[error.code]) : error
}

/** Claim the record. After an interruption, a code that this wallet has already used only completes the set-up. */
export async function claimRecord(ledger: Ledger, usable: UsableClaim & { allowsDesk: boolean }, wallet: Wallet, passphrase: string): Promise<void> {
  const { code, issued, hospital, allowsDesk } = usable
  const { custodian, pid } = issued
  const persona = personaAt(wallet.secret, custodian)
  const before = await registeredId(ledger, persona)
  let height = 0
  if (!before || !equal(before, pid)) {
    if (issued.usedMs !== null) throw new Explained(told.used(shown.moment(issued.usedMs)))
    const refusals = { [Code.duplicate]: told.taken, [Code.expired]: told.expired, [Code.notOwner]: told.merged }
    height = await ledger.submit(persona, claim(code, issued, seedOf(wallet.secret, custodian, 'box')), [code.signer]).catch(explaining(refusals))
  }
  if (allowsDesk) height = await ledger.submit(persona, allowDeskRecovery(before ?? pid, true))
  await keep('wallet', await reseal(withRecord(wallet, custodian, before ?? pid, wrap(issued.wrappedBox, code.wrappingKey, pid)), passphrase))
  await moveIn(ledger, wallet, hospital, height)
}

/** Return the wallet with its id at the custodian, and with the secret that opens the records from before the claim. */
function withRecord(wallet: Wallet, custodian: Bytes, did: Bytes, secret: Bytes): Wallet {
  const held = wallet.recovered.find(([at]) => equal(at, custodian))?.[1] ?? []
  const secrets = [...held.filter((one) => !equal(one, secret)), secret]
  return { ...wallet, ids: withEntry(wallet.ids, custodian, did), recovered: withEntry(wallet.recovered, custodian, secrets) }
}

/** Replace the lost key with this wallet's, once the waiting time is over. It can be repeated after an interruption. */
export async function reclaimRecord(ledger: Ledger, { typed, hospital, pid, dueMs }: UsableRecovery, wallet: Wallet, passphrase: string): Promise<void> {
  const persona = personaAt(wallet.secret, hospital.organisation)
  const before = await registeredId(ledger, persona)
  let height = 0
  if (!before || !equal(before, pid)) {
    const final = { [Code.cosigners]: told.cancelled, [Code.state]: told.cancelled, [Code.expired]: told.expired, [Code.duplicate]: told.usedKeys }
    height = await ledger.submit(persona, reclaim(pid, persona.box), [parseCode(typed)!.signer]).catch(async (error) => {
      if (error instanceof Refused && error.code in final) await forget('recoveryCode')
      return explaining({ ...final, [Code.timelock]: words.lost.wait(shown.moment(dueMs)) })(error)
    })
    await noteReplaced(hospital)
  }
  await keep('wallet', await reseal({ ...wallet, ids: withEntry(wallet.ids, hospital.organisation, pid) }, passphrase))
  await moveIn(ledger, wallet, hospital, height)
  await forget('recoveryCode')
}
