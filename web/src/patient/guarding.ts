/** What a guardian keeps about the people whom they help. */

import { readGuardianship } from '../core/affairs'
import { equal } from '../core/bytes'
import { pack, unpack } from '../core/codec'
import { tagged } from '../core/crypto'
import { Code, Explained, WrongLink, unless } from '../core/errors'
import { type Card, guardianSeed } from '../core/guardians'
import { type Wallet, signerOf } from '../core/keyring'
import { decodeGuardiansReply } from '../core/wire/recovery'
import { keep, kept } from '../keep'
import { type Ledger } from '../ledger'
import { consentWords } from './consent-words'

/** Somebody whom the guardian helps. Each invitation leaves a card, and only the chain knows which one counts. */
export interface Ward { name: string; cards: Card[] }

const isSamePerson = (card: Card, other: Card) => card.places.some(({ pid }) => other.places.some((one) => equal(one.pid, pid)))

export async function loadWards(): Promise<Ward[]> {
  const wards: Ward[] = []
  for (const { name, card } of (await kept('guarded')) ?? []) {
    // Anybody can put another's id into an invitation, so a card never moves under a different name.
    const known = wards.find((one) => one.name === name && isSamePerson(one.cards[0]!, card))
    if (known) known.cards.push(card)
    else wards.push({ name, cards: [card] })
  }
  return wards
}

/** Throws WrongLink for a copy of somebody else's card, with which its sender could ask for that person's record. */
export async function keepCard(name: string, card: Card): Promise<void> {
  const known = (await kept('guarded')) ?? []
  const others = known.filter((one) => one.name !== name).flatMap((one) => one.card.places)
  if (card.places.some(({ guardian }) => others.some((one) => equal(one.guardian!, guardian!)))) throw new WrongLink('the card of somebody else')
  await keep('guarded', [{ name, card }, ...known])
}

/** Return the guardianship at one hospital if this guardian is part of it now. It is a node's word, and decides nothing. */
export async function guardianshipAt(ledger: Ledger, { organisation, pid, salt, guardian }: Card['places'][number], wallet: Wallet) {
  const asker = { organisation, ...signerOf(guardianSeed(wallet, pid, salt, guardian)) }
  const reply = await ledger.ask(asker, (session) => session.ask('guardians', decodeGuardiansReply, pid, salt, null)).catch(unless(Code.role))
  const held = reply && readGuardianship(unpack(reply.guardianship), ledger.nowMs())
  return held?.commitments.some((one) => equal(one, tagged('p2pl/guardian/1', pack([pid, salt, guardian])))) ? held : null
}

/** Return the newest card that is in force, with its current terms and hospitals. Throws Explained if there is none. */
export async function cardInForce(ledger: Ledger, { name, cards }: Ward, wallet: Wallet): Promise<Card> {
  for (const card of cards) {
    let found: Card = { ...card, places: [] }
    for (const place of card.places) {
      const held = await guardianshipAt(ledger, place, wallet)
      if (held) found = { threshold: held.needed, guardians: held.count, delay_ms: held.delayMs, places: [...found.places, place] }
    }
    if (found.places.length) return found
  }
  throw new Explained(consentWords.help.notNamed(name))
}
