/** The same guardians at several hospitals, with one card each for all of them. */

import { equal, hex } from '../core/bytes'
import { keepBoxes, nameGuardians } from '../core/guardians'
import { type Wallet } from '../core/keyring'
import { keptPersona } from '../device'
import { type Kept, keep, kept } from '../keep'
import { Patient } from './patient.svelte'

/** The same person at the other hospitals that this device has been at. Nobody is asked. */
export async function otherSelves({ ledger, view, persona }: Patient): Promise<Patient[]> {
  const found: Patient[] = []
  for (const { organisation } of view.members.filter((one) => !equal(one.organisation, persona.organisation))) {
    const other = await keptPersona(organisation)
    const last = other && (await kept(`view/${hex(other.account)}`))
    if (last) found.push(new Patient(ledger, other, last))
  }
  return found
}

/** The cards are kept before the ledger names them, and shown only while it does. The first self has the newest view. */
export async function nameEverywhere(selves: readonly Patient[], people: Kept['accepted/'], delayMs: number, wallet: Wallet): Promise<void> {
  const { ledger, view } = selves[0]!
  const namings = selves.map(({ persona }) => {
    const places = people.map(({ place, elsewhere = [] }) => [place, ...elsewhere].find((one) => equal(one.pid, persona.did))!)
    return nameGuardians(places, delayMs, view.jointKey && keepBoxes(ledger.chain, persona, wallet, view.jointKey))
  })
  const cards = people.map(({ name }, at) => ({
    name,
    card: { ...namings[0]!.cards[at]!, places: namings.flatMap((one) => one.cards[at]!.places) },
  }))
  for (const [at, self] of selves.entries()) {
    const { terms, operation } = namings[at]!
    const before = (await kept(`cards/${self.id}`)) ?? []
    await keep(`cards/${self.id}`, [...before, ...cards.map((one) => ({ ...one, terms }))])
    await self.sign(operation)
  }
}
