/** Guardians stop what a thief could do with a patient's key, and end that (p2pledger/health/identity/guardians.py). */

import { unpack } from '../core/codec'
import { random } from '../core/bytes'
import { Code, unless } from '../core/errors'
import { type Approval, type Card, freezing, guardianSeed } from '../core/guardians'
import { type Wallet, signerOf } from '../core/keyring'
import { bytes, capped, row } from '../core/rows'
import { type Ledger } from '../ledger'

/** The end of the freeze that holds; null without one. It is a node's word, and decides nothing. */
export async function frozenUntil(ledger: Ledger, { organisation, pid, salt, guardian }: Card['places'][number], wallet: Wallet): Promise<number | null> {
  const asker = { organisation, ...signerOf(guardianSeed(wallet, pid, salt, guardian)) }
  const [held] = await ledger.ask(asker, (session) => session.call('guardians', pid, salt, null))
  const [, , , , , untilMs, isFrozen] = row(unpack(bytes(held)))
  return isFrozen === true && ledger.nowMs() < capped(untilMs) ? capped(untilMs) : null
}

/** At each organisation on the card. Where a freeze holds already, that is as good. */
export async function handIn(ledger: Ledger, card: Card, approvals: readonly Approval[]): Promise<void> {
  const harmless = approvals[0]!.kind === 'freeze' ? [Code.state] : []
  for (const { organisation, pid } of card.places) {
    const anybody = { organisation, ...signerOf(random(32)) } // so the ledger does not learn who hands them in
    await ledger.submit(anybody, freezing(pid, approvals)).catch(unless(...harmless))
  }
}
