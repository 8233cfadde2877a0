/** Guardians stop what a thief could do with a patient's key, and end that (p2pledger/health/identity/guardians.py). */

import { random } from '../core/bytes'
import { Code, unless } from '../core/errors'
import { type Approval, type Card, freezing } from '../core/guardians'
import { signerOf } from '../core/keyring'
import { type Ledger } from '../ledger'

/** At each organisation on the card. Where a freeze holds already, that is as good. */
export async function handIn(ledger: Ledger, card: Card, approvals: readonly Approval[]): Promise<void> {
  const harmless = approvals[0]!.kind === 'freeze' ? [Code.state] : []
  for (const { organisation, pid } of card.places) {
    const anybody = { organisation, ...signerOf(random(32)) } // so the ledger does not learn who hands them in
    await ledger.submit(anybody, freezing(pid, approvals)).catch(unless(...harmless))
  }
}
