/** Giving a permission, and delivering its card and its reader's name to the hospital's vault. */

import { hex } from '../core/bytes'
import { type Value } from '../core/codec'
import { Code, Explained, Refused } from '../core/errors'
import { type Chance, type Consent, grant, withCondition } from '../core/operations'
import { type Condition } from '../core/templates'
import { handCard } from '../core/vault'
import { keep, kept } from '../keep'
import { words } from '../words'
import { type Patient } from './patient.svelte'
import { type Reader } from './readers'

const KEEP_NOTE = [180, 23] as const
const TRIES = 3

export type Terms = Pick<Consent, 'compartments' | 'isPlain' | 'purposes' | 'toMs'> & { condition?: Condition | null }
/** What the vault has yet to get for one consent. The card comes first, because the reader needs it. */
export interface Undelivered { card: string | null; note: Value }

const isOnChain = ({ view }: Patient, id: string) => view.permissions.some((one) => hex(one.consent) === id)

/** Give the permission, unless it exists already. Its card is stored first, so that a lost reply cannot lose the card. */
export async function give(patient: Patient, reader: Reader, terms: Terms, drawn: Chance): Promise<void> {
  const id = hex(drawn.consentId)
  const given = await kept(`given/${patient.id}`)
  if (given?.[id]) await patient.renew() // An earlier try may have arrived.
  if (isOnChain(patient, id)) return
  if (given?.[id] && patient.trouble) throw patient.trouble

  const { operation, card } = grant(patient.persona, { ...terms, kind: reader.kind, reader: reader.handle, fromMs: patient.view.provenMs }, drawn)
  const note = [drawn.consentId, [drawn.actorSalt, reader.kind, reader.handle], reader.signed ?? null, reader.device ?? null]
  await keep(`given/${patient.id}`, { ...given, [id]: { whom: reader.name, card } })
  await setUndelivered(patient, id, { card, note })
  const { condition } = terms
  await patient.sign(condition ? withCondition(operation, condition.template.name, condition.values) : operation).catch((error) => {
    if (condition && error instanceof Refused && error.code === Code.state) throw new Explained(words.policies.closed)
    throw error instanceof Refused && error.code === Code.duplicate ? new Explained(words.allow.usedCode) : error
  })
}

const placeOf = ({ view }: Patient) => `undelivered/${hex(view.pid)}` as const
export const undeliveredOf = async (patient: Patient) => (await kept(placeOf(patient))) ?? {}

async function setUndelivered(patient: Patient, id: string, left: Undelivered | null): Promise<void> {
  const { [id]: _, ...others } = await undeliveredOf(patient)
  await keep(placeOf(patient), left ? { ...others, [id]: left } : others)
}

/** Deliver what is outstanding. Whatever fails stays in `undeliveredOf`, which the screens show, and is sent again later. */
export async function deliver(patient: Patient): Promise<void> {
  const { ledger, persona } = patient
  for (let tried = 0; tried < TRIES && ledger.hasVault(persona.organisation); tried++) {
    const due = Object.entries(await undeliveredOf(patient)).filter(([id]) => isOnChain(patient, id))
    if (!due.length) return
    await new Promise((done) => setTimeout(done, 1000 * tried))
    await ledger.atVault(persona, async (vault) => {
      // All cards go first, because a vault of 0.2.0 hangs up at the first note.
      for (const [id, { card, note }] of due) if (card) await handCard(vault, card).then(() => setUndelivered(patient, id, { card: null, note }), console.warn)
      for (const [id, { card, note }] of Object.entries(await undeliveredOf(patient))) {
        if (!card) await vault.askVault(KEEP_NOTE, persona.did, note).then(() => setUndelivered(patient, id, null))
      }
    }).catch(console.warn)
  }
}
