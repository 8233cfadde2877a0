/** Send a note or a request for a correction to a hospital, as the patient or as her carer. */

import type { Entry } from '../../clinical/entries'
import { type Bytes } from '../../core/bytes'
import { Code, Explained, Refused } from '../../core/errors'
import { type Member } from '../../core/founding'
import { type Persona } from '../../core/keyring'
import { type Recipient } from '../../core/rights'
import { type VaultLine } from '../../core/vault'
import type { DisputedRecord } from '../../core/wire/rights'
import { type Patient } from '../patient.svelte'
import { rightsWords } from './words'

/** A patient's record at one hospital, and who writes to it. */
export interface Sender {
  /** The sender's own identity. */
  self: Patient
  /** The sender's key with the patient's id and hospital. */
  persona: Persona
  hospital: Member
  /** The sender's id, if she is a carer. */
  proxy: Bytes | null
}

export const asPatient = (self: Patient): Sender => ({ self, persona: self.persona, hospital: self.house, proxy: null })

export function disputed({ title, resource, record: { stored, mediaType } }: Entry): DisputedRecord {
  const name = resource ? [resource.resourceType, resource.id].filter(Boolean).join('/') : mediaType
  return { title, name, stored: stored ? { batchId: stored.batch, index: stored.index } : null }
}

/** Throws Explained if the hospital takes nothing online, or with `whenFull` if it has too much of this already. */
export async function sendTo(
  { self: { ledger }, persona, hospital, proxy }: Sender,
  send: (vault: VaultLine, recipient: Recipient) => Promise<void>,
  whenFull: string,
): Promise<void> {
  if (!(await ledger.recordSources(persona.organisation)).vault) throw new Explained(rightsWords.byHand(hospital.name))
  try {
    await ledger.atVault(persona, (vault) => send(vault, { pid: persona.did, box: hospital.box, proxy }))
  } catch (error) {
    throw error instanceof Refused && error.code === Code.quota ? new Explained(whenFull) : error
  }
}
