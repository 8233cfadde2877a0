/** Listing, giving and ending permissions as a carer. */

import { type Permission, readPermission } from '../../core/affairs'
import { type Bytes, equal, fail, hex } from '../../core/bytes'
import { unpack } from '../../core/codec'
import { sha256 } from '../../core/crypto'
import { fetchEssentialClasses } from '../../core/effects'
import { Code, Explained, Refused } from '../../core/errors'
import { type Chance, type Consent, grant } from '../../core/operations'
import { permit } from '../../core/restricting'
import { withDetail } from '../../core/restrictions'
import { askVault } from '../../core/vault'
import { decodeConsentStateReply } from '../../core/wire/carers'
import { decodeReaderNotesReply } from '../../core/wire/readers'
import { encodeListNotesAsProxy, encodeReaderNote } from '../../core/wire/requests'
import { decodeConsent } from '../../core/wire/state'
import { words } from '../../words'
import { type Sender, deliver, setUndelivered, undeliveredOf } from '../delivery'
import { essentialsId } from '../essentials'
import { type ListedReader, type Reader, nameInNote } from '../readers'
import { hasRestrictions } from '../restricting'
import { type Appointment, personaFor } from './appointments'

export interface Wish {
  reader: Reader
  extent: 'plain' | 'all'
  /** The classes of allergies and medicines, if a second permission is to open their sensitive records. */
  essentials: readonly Bytes[] | null
  toMs: number
}

const senderOf = (appointment: Appointment, permissions: readonly Permission[]): Sender => ({
  ledger: appointment.self.ledger,
  persona: personaFor(appointment),
  view: { pid: appointment.pid, permissions },
})

/** Return the consents in force that the carer may see, as a node says. A proof could not leave the others out. */
export function fetchConsents({ self, pid }: Appointment): Promise<Permission[]> {
  return self.ledger.ask(self.persona, async (session) => {
    const { consents, details } = await session.ask('consentState', decodeConsentStateReply, pid, [])
    const detailOf = new Map(details.map(([id, detail]) => [hex(id), unpack(detail)]))
    return (consents.identities[0] ?? fail('an answer without its patient')).consents
      .map((one) => readPermission(decodeConsent(unpack(one)), []))
      .map((one) => withDetail(one, detailOf.get(hex(one.consent)) ?? null))
      .filter((one) => !one.isRevoked && !one.isUsedUp && one.toMs > self.ledger.nowMs())
  })
}

/** Return whom these permissions name, by their ids, as far as the hospital's vault knows. Throws Unavailable. */
export async function fetchNames(
  appointment: Appointment,
  permissions: readonly Permission[],
  organisations: readonly ListedReader[],
): Promise<Record<string, string | undefined>> {
  const { self, pid } = appointment
  const { notes } = await self.ledger.atVault(personaFor(appointment), (vault) =>
    askVault(vault, encodeListNotesAsProxy({ pid }), decodeReaderNotesReply),
  )
  const names: Record<string, string | undefined> = {}
  for (const note of notes) {
    const permission = permissions.find((one) => equal(one.consent, note.consentId))
    if (permission) names[hex(permission.consent)] = await nameInNote(self, organisations, permission, note)
  }
  return names
}

/** Hand the vault the cards that it lacks. Return those that it still lacks, by their permissions' ids. */
export async function deliverCards(
  appointment: Appointment,
  permissions: readonly Permission[],
): Promise<Record<string, string>> {
  const sender = senderOf(appointment, permissions)
  await deliver(sender)
  const left = Object.entries(await undeliveredOf(sender))
  return Object.fromEntries(left.flatMap(([id, { card }]) => (card ? [[id, card]] : [])))
}

/** Return null if the carer may not open sensitive records to others, or the vault does not name the classes. */
export async function essentialsOf(appointment: Appointment): Promise<Bytes[] | null> {
  if (appointment.isLimited) return null
  const { self, pid } = appointment
  return self.ledger.atVault(personaFor(appointment), (vault) => fetchEssentialClasses(vault, pid)).catch(() => null)
}

/** Give a permission for treatment. Its cards are stored first, so that a lost reply cannot lose them. */
export async function allow(appointment: Appointment, wish: Wish, drawn: Chance): Promise<void> {
  const [{ self }, { reader }] = [appointment, wish]
  const known = await fetchConsents(appointment)
  if (known.some((one) => equal(one.consent, drawn.consentId))) return // An earlier try has arrived.
  const terms: Consent = {
    reader: reader.handle,
    kind: reader.kind,
    compartments: [],
    purposes: ['TREAT'],
    fromMs: self.view.provenMs,
    toMs: wish.toMs,
    capacity: appointment.kind === 'guardian' ? 'guardian' : 'proxy',
  }
  const second = { ...drawn, consentId: essentialsId(drawn.consentId), cardSalt: sha256(drawn.cardSalt) }
  // The second half goes first, because a clinician's screen opens once the card of the first has arrived.
  const halves: [Consent, Chance][] = [[{ ...terms, isPlain: wish.extent === 'plain' }, drawn]]
  if (wish.extent === 'plain' && wish.essentials) halves.unshift([{ ...terms, classes: wish.essentials }, second])

  const operations = []
  for (const [wanted, own] of halves) {
    const { operation, card } = grant(personaFor(appointment), wanted, own)
    const note = encodeReaderNote({
      consentId: own.consentId,
      actor: [own.actorSalt, reader.kind, reader.handle],
      name: reader.signed ?? null,
    })
    await setUndelivered(senderOf(appointment, known), hex(own.consentId), { card, note })
    operations.push(hasRestrictions(self) ? permit(operation, []) : operation)
  }
  await self.ledger.submitAll(self.persona, operations).catch((error) => {
    throw error instanceof Refused && error.code === Code.duplicate ? new Explained(words.allow.usedCode) : error
  })
}
