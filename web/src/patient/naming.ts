/** Inviting guardians, and naming them at each of a patient's hospitals. */

import { type Bytes, equal, random } from '../core/bytes'
import { WrongLink } from '../core/errors'
import { type Accepted, type Card, acceptedFor, keepBoxes, nameGuardians } from '../core/guardians'
import { type Wallet } from '../core/keyring'
import { type InvitedPlace } from '../core/links'
import { type Patient } from './patient.svelte'

export interface Invitee { name: string; places: InvitedPlace[]; accepted?: Accepted[] }

/**
 * The people whom a patient has invited. Each invitation carries all that the guardian must keep, so two messages are
 * enough: the invitation and its answer. The list outlasts the naming, so that one person can be added or removed.
 */
export interface Invitations { sender: string; delayMs: number; places: Omit<InvitedPlace, 'salt'>[]; people: Invitee[] }

export const placesOf = (patients: readonly Patient[], wallet: Wallet): Invitations['places'] =>
  patients.map(({ ledger, persona, view }) => ({
    organisation: persona.organisation,
    pid: persona.did,
    escrow: view.jointKey && keepBoxes(ledger.chain, persona, wallet, view.jointKey),
  }))

export const withInvitee = (list: Invitations, name: string): Invitations => ({
  ...list,
  people: [...list.people, { name, places: list.places.map((place) => ({ ...place, salt: random(32) })) }],
})

export const saltOf = ({ places }: { places: readonly { salt: Bytes }[] }): Bytes => places[0]!.salt

/** Throws unless the answer is to one of these invitations. A later answer never replaces the first one unnoticed. */
export function withAnswer(chain: Bytes, list: Invitations, answer: { places: Accepted[] }): Invitations {
  const invitee = list.people.find((one) => equal(saltOf(one), saltOf(answer)))
  if (!invitee) throw new WrongLink('the answer to another invitation')
  const accepted = invitee.places.map(({ organisation, pid }) => acceptedFor(chain, { organisation, did: pid }, answer))
  if (invitee.accepted?.some((one, at) => !equal(one.guardian, accepted[at]!.guardian))) throw new WrongLink('a second answer')
  return { ...list, people: list.people.map((one) => (one === invitee ? { ...one, accepted } : one)) }
}

/** For each hospital, the operation that names everybody who has accepted. */
export const namingsOf = ({ places, people, delayMs }: Invitations) =>
  places.map(({ pid, escrow }, at) => ({ pid, ...nameGuardians(people.flatMap((one) => one.accepted?.[at] ?? []), delayMs, escrow) }))

/** The card that guardian number `at` needs if they use the command line. */
export function cardOf(list: Invitations, at: number): Card {
  const cards = namingsOf(list).map((one) => one.cards[at]!)
  return { ...cards[0]!, places: cards.flatMap((one) => one.places) }
}
