/** Send a note or a request for a correction to a hospital. */

import { Code, Explained, Refused } from '../../core/errors'
import { type Recipient } from '../../core/rights'
import { type VaultLine } from '../../core/vault'
import { type Patient } from '../patient.svelte'
import { rightsWords } from './words'

/** Throws Explained if the hospital takes nothing online, or with `whenFull` if it has too much of this already. */
export async function sendTo(
  { ledger, persona, house }: Patient,
  send: (vault: VaultLine, recipient: Recipient) => Promise<void>,
  whenFull: string,
): Promise<void> {
  if (!(await ledger.recordSources(persona.organisation)).vault) throw new Explained(rightsWords.byHand(house.name))
  try {
    await ledger.atVault(persona, (vault) => send(vault, { pid: persona.did, box: house.box }))
  } catch (error) {
    throw error instanceof Refused && error.code === Code.quota ? new Explained(whenFull) : error
  }
}
