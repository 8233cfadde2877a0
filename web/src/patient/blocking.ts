/** Find a member of staff by name, and block a reader in a way that the patient's other devices can name. */

import { fail, hex, random } from '../core/bytes'
import { type Value, pack, unpack } from '../core/codec'
import { sourceOf } from '../core/decoding'
import { Code, Explained, Refused } from '../core/errors'
import { BLOCK_MARK, block, signedStaff } from '../core/readers'
import { askVault } from '../core/vault'
import { decodeStaffSearchReply } from '../core/wire/readers'
import { encodeSearchStaff } from '../core/wire/requests'
import { words } from '../words'
import { consentWords } from './consent-words'
import { deliver, setUndelivered } from './delivery'
import type { Patient } from './patient.svelte'
import { type ListedReader, type NamedActor, hasBlocked } from './readers'
import { signConsents } from './restricting'

/** Throws Explained if the hospital cannot say, or sends a name that the employer has not signed. */
export async function searchStaff({ ledger, persona, view, house }: Patient, name: string): Promise<ListedReader[]> {
  const told = consentWords.block
  try {
    const request = encodeSearchStaff({ pid: view.pid, name })
    const { people } = await ledger.atVault(persona, (vault) => askVault(vault, request, decodeStaffSearchReply))
    return people.map((one) => {
      const signed = sourceOf(one.name)
      const staff = signedStaff(ledger.chain, view.members, signed) ?? fail('a name without its signature')
      const label = `${staff.name} (${words.entry.roles[one.role]})`
      return { ...staff, employer: staff.employer.organisation, id: hex(staff.handle), label, signed, isNamed: true }
    })
  } catch (error) {
    console.warn(error)
    throw new Explained(
      error instanceof Refused && error.code === Code.quota ? told.tooMany : told.noSearch(house.name),
    )
  }
}

/** Block a reader at one hospital, unless she has done so already. `further` operations are signed with it. */
export async function signBlock(patient: Patient, reader: NamedActor, further: readonly Value[], toMs?: number) {
  if (hasBlocked(patient, reader)) return
  const id = random(16)
  await signConsents(patient, [block(patient.view.pid, reader, id, toMs), ...further])
  if (!reader.signed) return
  // The name is copied, because IndexedDB cannot store a screen's reactive state.
  const note = [id, [BLOCK_MARK, reader.kind, reader.handle], unpack(pack(reader.signed)), null]
  await setUndelivered(patient, hex(id), { card: null, note })
  await deliver(patient)
}
