/** The QR code that a clinician shows in the consulting room (p2pledger/portal/staff/visits.py). */

import { type Bytes, fail } from './bytes'
import { pack } from './codec'
import { tagged } from './crypto'
import { type Member } from './founding'
import { decodeLink } from './links'
import { type Chance, chance } from './operations'
import { checkName } from './readers'
import { bytes, row } from './rows'

/** Throws WrongLink unless a member has signed the clinician's name. */
export const readVisit = (chain: Bytes, members: readonly Member[], content: string) =>
  decodeLink(content, ([secret, signed]) => ({ secret: bytes(secret), signed: row(signed), ...(checkName(chain, members, row(signed)) ?? fail('an unsigned name')) }))

/** The consent's id and salt follow from the code, so that the clinician's server can find the consent. */
export function chanceOfVisit(secret: Bytes, custodian: Bytes): Chance {
  const derived = (part: string) => tagged('p2pl/visit/1', pack([secret, custodian, part]))
  return { ...chance(), consentId: derived('id').slice(0, 16), actorSalt: derived('salt') }
}
