/** The links between a patient, her carer and the desk. None of them gives a power: only the chain's proxies have any. */

import { type Bytes, demand, equal, hex } from './bytes'
import { type Value, pack } from './codec'
import { sha256 } from './crypto'
import { NAME_LENGTH_MAX, decodeLink, encodeLink } from './links'
import { type Row, bytes, number, row, text } from './rows'

const POWERS = ['read', 'consent', 'erase'] as const
export type Power = (typeof POWERS)[number]
export interface ProxyTerms {
  powers: readonly Power[]
  /** Whether the powers leave out sensitive records. */
  isLimited: boolean
  days: number
}
export interface CarePlace {
  organisation: Bytes
  pid: Bytes
}

export type CareMessage =
  | { kind: 'invite'; id: Bytes; name: string; places: readonly CarePlace[]; terms: ProxyTerms }
  /** `carers` has the carer's id for each place of the invitation. */
  | { kind: 'accept'; id: Bytes; carers: readonly Bytes[] }
  /** From the desk, so that a parent's phone knows the child's name. */
  | { kind: 'registered'; name: string; places: readonly CarePlace[] }

const SCREENS = { invite: 'care', accept: 'proxy', registered: 'care' }
const VERSION = 1

function readId(value: Value | undefined): Bytes {
  demand(bytes(value).length === 16, 'an id of another length')
  return bytes(value)
}

function readName(value: Value | undefined): string {
  demand(text(value).length <= NAME_LENGTH_MAX, 'a name that is too long')
  return text(value)
}

function readPlaces(value: Value | undefined): CarePlace[] {
  demand(row(value).length > 0, 'no hospital')
  return row(value).map((one) => ({ organisation: readId(row(one)[0]), pid: readId(row(one)[1]) }))
}

function readPowers(value: Value | undefined): Power[] {
  return POWERS.filter((power) => row(value).includes(power))
}

function writeFields(message: CareMessage): Row {
  if (message.kind === 'accept') return [message.id, message.carers]
  const person = [message.name, message.places.map((one) => [one.organisation, one.pid])]
  if (message.kind === 'registered') return person
  return [...person, message.id, message.terms.powers, message.terms.isLimited, message.terms.days]
}

function readFields(kind: string, fields: Row): CareMessage {
  if (kind === 'accept') return { kind, id: readId(fields[0]), carers: row(fields[1]).map(readId) }
  const [name, places, id, powers, isLimited, days] = fields
  const person = { name: readName(name), places: readPlaces(places) }
  if (kind === 'registered') return { kind, ...person }
  demand(kind === 'invite', 'an unknown kind of link')
  const terms = { powers: readPowers(powers), isLimited: isLimited === true, days: number(days) }
  return { kind, ...person, id: readId(id), terms }
}

/** It catches a changed character, a link of another ledger, and a guardian's link. */
const checksum = (chain: Bytes, kind: string, fields: Row) => sha256(pack(['care', chain, kind, fields])).slice(0, 4)

/** Return a link's fragment. */
export function writeCareLink(chain: Bytes, message: CareMessage): string {
  const fields = writeFields(message)
  const content = pack([message.kind, fields, checksum(chain, message.kind, fields), VERSION])
  return `#${SCREENS[message.kind]}=${encodeLink(content)}`
}

/** Throws WrongLink. */
export const readCareLink = (chain: Bytes, content: string): CareMessage =>
  decodeLink(content, ([kind, fields, sum, version]) => {
    demand(version === VERSION && equal(bytes(sum), checksum(chain, text(kind), row(fields))), 'another checksum')
    return readFields(text(kind), row(fields))
  })

/** The code that the carer reads to the patient, so that nobody else who got the invitation can answer instead. */
export const answerCode = ({ id, carers }: { id: Bytes; carers: readonly Bytes[] }): string =>
  hex(sha256(pack([id, carers])).slice(0, 8))
    .toUpperCase()
    .match(/..../g)!
    .join(' ')
