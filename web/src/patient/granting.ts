/** Giving a permission, together with the restrictions that its exceptions and its condition stand for. */

import { type Bytes, concat, hex, utf8 } from '../core/bytes'
import { sha256 } from '../core/crypto'
import { type Draft } from '../core/effects'
import { Code, Explained, Refused } from '../core/errors'
import { type Chance, type Consent, grant, withCondition } from '../core/operations'
import { type Actor } from '../core/readers'
import { type Restricting, permit, restrict } from '../core/restricting'
import { type Condition } from '../core/templates'
import { keep, kept } from '../keep'
import { words } from '../words'
import { isOnChain, setUndelivered } from './delivery'
import { essentialsId } from './essentials'
import { type Patient } from './patient.svelte'
import { type Reader } from './readers'
import { keepVisible } from './reopening'
import { type Choices, hasRestrictions, signConsents } from './restricting'

export interface Terms extends Pick<Consent, 'compartments' | 'isPlain' | 'purposes' | 'toMs'> {
  condition?: Condition | null
  /** The classes of allergies and medicines, if a second permission is to open their sensitive records. */
  essentials?: readonly Bytes[] | null
  /** They need protocol version 4. */
  exceptions: readonly Restricting[]
}

/** A condition on the whole chart must also hold against the default and other permissions (p2pledger/wallet/consent_entries.py). */
export const conditionRestriction = (reader: Actor, { condition, compartments, purposes, toMs }: Terms): Restricting[] =>
  condition && !compartments.length ? [{ readers: [reader], purposes, condition, toMs }] : []

/** Return the permission, after its second half if it has one: a clinician's screen opens once the last card has arrived. */
function halvesOf({ persona }: Patient, reader: Actor, terms: Terms & { fromMs: number }, drawn: Chance) {
  const half = (wanted: Partial<Consent>, own: Chance) => ({ id: own.consentId, ...grant(persona, { ...terms, kind: reader.kind, reader: reader.handle, ...wanted }, own) })
  const second = { ...drawn, consentId: essentialsId(drawn.consentId), cardSalt: sha256(drawn.cardSalt) }
  return [...(terms.essentials ? [half({ isPlain: false, classes: terms.essentials }, second)] : []), half({}, drawn)]
}

/** Return the operations to sign in one transaction, and the reader's cards. The same arguments give the same bytes. */
export function draftGrant(patient: Patient, reader: Actor, terms: Terms & { fromMs: number }, drawn: Chance, setsAside: readonly Bytes[]): Draft & { cards: { id: Bytes; card: string }[] } {
  const cards = halvesOf(patient, reader, terms, drawn)
  const { condition, exceptions } = terms
  const openings = [[drawn.actorSalt, reader.kind, reader.handle]]
  if (!hasRestrictions(patient)) {
    if (exceptions.length) throw new Error('an exception on a chain that cannot enforce it')
    return { operations: cards.map(({ operation }) => (condition ? withCondition(operation, condition.template.name, condition.values) : operation)), openings, cards }
  }
  const own = conditionRestriction(reader, terms)
  const idAt = (at: number) => sha256(concat(drawn.cardSalt, drawn.consentId, utf8(`${at}`))).subarray(0, 16)
  const restrictions = [...own, ...exceptions].map((one, at) => restrict(patient.view.pid, { ...one, madeWith: drawn.consentId }, idAt(at)))
  // The permission has the condition itself, so that it is asked once.
  const permissions = cards.map(({ operation }) => permit(operation, [...setsAside, ...own.map((_, at) => idAt(at))], condition))
  const visible = keepVisible(patient.view.pid, exceptions, exceptions.map((_, at) => idAt(own.length + at)))
  return { operations: [...restrictions, ...permissions, ...visible], openings, cards }
}

/** Give the permission, unless it exists already. Its card is stored first, so that a lost reply cannot lose the card. */
export async function give(patient: Patient, reader: Reader, terms: Terms, drawn: Chance, choices: Choices): Promise<void> {
  const id = hex(drawn.consentId)
  const given = await kept(`given/${patient.id}`)
  if (given?.[id]) await patient.renew() // An earlier try may have arrived.
  if (isOnChain(patient, id)) return
  if (given?.[id] && patient.trouble) throw patient.trouble

  const { operations, cards } = draftGrant(patient, reader, { ...terms, fromMs: patient.view.provenMs }, drawn, choices.setsAside)
  await keep(`given/${patient.id}`, { ...given, ...Object.fromEntries(cards.map((one) => [hex(one.id), { whom: reader.name, card: one.card }])) })
  for (const one of cards) {
    const note = [one.id, [drawn.actorSalt, reader.kind, reader.handle], reader.signed ?? null, reader.device ?? null]
    await setUndelivered(patient, hex(one.id), { card: one.card, note })
  }
  await signConsents(patient, [...operations, ...choices.operations]).catch((error) => {
    if (terms.condition && error instanceof Refused && error.code === Code.state) throw new Explained(words.policies.closed)
    throw error instanceof Refused && error.code === Code.duplicate ? new Explained(words.allow.usedCode) : error
  })
}
