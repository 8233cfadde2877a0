/** Delivering a permission's card and its reader's name to the hospital's vault. */

import { hex } from '../core/bytes'
import { type Value } from '../core/codec'
import { askVault, handCard } from '../core/vault'
import { encodeKeepReaderNote } from '../core/wire/log-requests'
import { decodeDone } from '../core/wire/privacy'
import { keep, kept } from '../keep'
import { type Patient } from './patient.svelte'

const TRIES = 3

/** The patient herself, or her carer, whose `persona` then has the patient's id and hospital. */
export type Sender = Pick<Patient, 'ledger' | 'persona'> & { view: Pick<Patient['view'], 'pid' | 'permissions'> }

/** What the vault has yet to get for one consent. The card comes first, because the reader needs it. */
export interface Undelivered { card: string | null; note: Value }

export const isOnChain = ({ view }: Sender, id: string): boolean => view.permissions.some((one) => hex(one.consent) === id)

const placeOf = ({ view }: Sender) => `undelivered/${hex(view.pid)}` as const
export const undeliveredOf = async (patient: Sender) => (await kept(placeOf(patient))) ?? {}

export async function setUndelivered(patient: Sender, id: string, left: Undelivered | null): Promise<void> {
  const { [id]: _, ...others } = await undeliveredOf(patient)
  await keep(placeOf(patient), left ? { ...others, [id]: left } : others)
}

/** Deliver what is outstanding. Whatever fails stays in `undeliveredOf`, which the screens show, and is sent again later. */
export async function deliver(patient: Sender): Promise<void> {
  const { ledger, persona } = patient
  for (let tried = 0; tried < TRIES && ledger.hasVault(persona.organisation); tried++) {
    const due = Object.entries(await undeliveredOf(patient)).filter(([id]) => isOnChain(patient, id))
    if (!due.length) return
    await new Promise((done) => setTimeout(done, 1000 * tried))
    await ledger.atVault(persona, async (vault) => {
      // All cards go first, because a vault of 0.2.0 hangs up at the first note.
      for (const [id, { card, note }] of due) if (card) await handCard(vault, card).then(() => setUndelivered(patient, id, { card: null, note }), console.warn)
      for (const [id, { card, note }] of Object.entries(await undeliveredOf(patient))) {
        if (!card) await askVault(vault, encodeKeepReaderNote({ pid: persona.did, note }), decodeDone).then(() => setUndelivered(patient, id, null))
      }
    }).catch(console.warn)
  }
}
