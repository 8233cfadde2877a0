/**
 * Links into the portal: `#SCREEN=CONTENT`. The content is in the fragment, which browsers never send to a server.
 *
 * Patients and guardians send these to each other with any messenger. None of them contains a key that can sign.
 */

import { type Bytes, demand, equal, hex } from './bytes'
import { type Value, pack, unpack } from './codec'
import { sha256 } from './crypto'
import { WrongLink } from './errors'
import { type Accepted, type Approval, type Card, type Request, recoveryId } from './guardians'
import { type Escrow } from './papers'
import { type Row, bytes, capped, maybe, number, row, text } from './rows'

export const NAME_LENGTH_MAX = 60
const LINK_LENGTH_MAX = 65_536

export const encodeLink = (data: Bytes): string => btoa(String.fromCharCode(...data)).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '')

/** Throws WrongLink if the content is damaged, or if `read` throws. */
export function decodeLink<T>(content: string, read: (fields: Row) => T): T {
  try {
    demand(content.length <= LINK_LENGTH_MAX, 'too long')
    return read(row(unpack(Uint8Array.from(atob(content.replaceAll('-', '+').replaceAll('_', '/')), (one) => one.charCodeAt(0)))))
  } catch {
    throw new WrongLink('a damaged link, or one of another ledger')
  }
}

export interface InvitedPlace { organisation: Bytes; pid: Bytes; salt: Bytes; escrow: Escrow | null }
/** A new phone's public keys at every member, because it does not know yet where its owner is a patient. */
export interface NewKeys { notAfterMs: number; keys: { organisation: Bytes; key: Bytes; box: Bytes }[] }

export type GuardianMessage =
  | { kind: 'invite'; name: string; places: InvitedPlace[] }
  | { kind: 'accept'; places: Accepted[] }
  | { kind: 'ask'; offered: NewKeys }
  | { kind: 'approve'; card: Card; approval: Approval }
  | { kind: 'freeze'; approvals: Approval[] }

const SCREENS = { invite: 'help', accept: 'trust', ask: 'help', approve: 'lost', freeze: 'help' }

type Field = Value | undefined
const sized = (length: number) => (value: Field) => (demand(bytes(value).length === length, 'another length'), bytes(value))
const [id, key, signature] = [sized(16), sized(32), sized(64)]
const rows = (value: Field) => (demand(row(value).length > 0, 'an empty list'), row(value).map(row))

const writePlace = ({ organisation, pid, salt, escrow }: Omit<Card['places'][number], 'guardian'>): Value =>
  [organisation, pid, salt, escrow && [escrow.key_epoch, escrow.capsule, escrow.sealed]]

function readPlace([organisation, pid, salt, sealedKeys]: Row): InvitedPlace {
  const fields = maybe(row, sealedKeys)
  const escrow = fields && { key_epoch: number(fields[0]), capsule: bytes(fields[1]), sealed: bytes(fields[2]) }
  return { organisation: id(organisation), pid: id(pid), salt: key(salt), escrow }
}

const writeApproval = ({ kind, until_ms, places }: Approval): Value => [kind, until_ms, places.map((one) => [one.pid, one.salt, one.guardian, one.signature])]

const readApproval = ([kind, untilMs, places]: Row): Approval => ({
  kind: text(kind),
  until_ms: capped(untilMs),
  places: rows(places).map((one) => ({ pid: id(one[0]), salt: key(one[1]), guardian: key(one[2]), signature: signature(one[3]) })),
})

const writeKeys = ({ notAfterMs, keys }: NewKeys): Row => [notAfterMs, keys.map((one) => [one.organisation, one.key, one.box])]

function writeFields(message: GuardianMessage): Row {
  switch (message.kind) {
    case 'invite':
      return [message.name, message.places.map(writePlace)]
    case 'accept':
      return message.places.map((one) => [one.organisation, one.pid, one.salt, one.guardian, one.proof])
    case 'ask':
      return writeKeys(message.offered)
    case 'approve':
      return [writeApproval(message.approval), message.card.places.map(writePlace), message.card.threshold, message.card.guardians, message.card.delay_ms]
    case 'freeze':
      return message.approvals.map(writeApproval)
  }
}

function readFields(kind: Field, fields: Row): GuardianMessage {
  const [first, second, threshold, guardians, delayMs] = fields
  switch (kind) {
    case 'invite':
      demand(text(first).length <= NAME_LENGTH_MAX, 'a name that is too long')
      return { kind, name: text(first), places: rows(second).map(readPlace) }
    case 'accept':
      return { kind, places: rows(fields).map((one) => ({ organisation: id(one[0]), pid: id(one[1]), salt: key(one[2]), guardian: key(one[3]), proof: signature(one[4]) })) }
    case 'ask':
      return { kind, offered: { notAfterMs: capped(first), keys: rows(second).map((one) => ({ organisation: id(one[0]), key: key(one[1]), box: key(one[2]) })) } }
    case 'approve': {
      const places = rows(second).map((one) => ({ ...readPlace(one), guardian: null }))
      return { kind, approval: readApproval(row(first)), card: { threshold: number(threshold), guardians: number(guardians), delay_ms: capped(delayMs), places } }
    }
    case 'freeze':
      return { kind, approvals: rows(fields).map(readApproval) }
    default:
      throw new WrongLink('an unknown kind of link')
  }
}

/** It catches a changed character, and a link of another ledger. */
const checksum = (chain: Bytes, kind: Value, fields: Row) => sha256(pack([chain, kind, fields])).slice(0, 4)

/** Return a link's fragment. It ends in the format's version, because messengers cut off a final dash or underscore. */
export function writeMessage(chain: Bytes, message: GuardianMessage): string {
  const fields = writeFields(message)
  return `#${SCREENS[message.kind]}=${encodeLink(pack([message.kind, fields, checksum(chain, message.kind, fields), 1]))}`
}

/** Throws WrongLink. */
export const readMessage = (chain: Bytes, content: string): GuardianMessage =>
  decodeLink(content, ([kind, fields, sum, version]) => {
    demand(version === 1 && equal(bytes(sum), checksum(chain, text(kind), row(fields))), 'another checksum')
    return readFields(kind, row(fields))
  })

/** The code that the patient reads to each guardian, so that nobody can slip in their own phone's keys. */
export const spokenCode = (offered: NewKeys): string => hex(sha256(pack(writeKeys(offered))).slice(0, 8)).toUpperCase().match(/..../g)!.join(' ')

/** Combine a new phone's keys with the hospitals on a guardian's card. Throws WrongLink. */
export const requestFor = (card: Card, { notAfterMs, keys }: NewKeys): Request => ({
  not_after_ms: notAfterMs,
  places: card.places.map(({ organisation, pid }) => {
    const offered = keys.find((one) => equal(one.organisation, organisation))
    if (!offered) throw new WrongLink('no key for one of the hospitals')
    return { ...offered, pid, recovery: recoveryId(pid, offered.key) }
  }),
})
