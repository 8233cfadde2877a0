/** Asking for records through the organisation's server (p2pledger/portal/staff/record_requests.py), and opening them here. */

import { type Coverage } from '../clinical/source'
import { type Bytes, demand, equal, fail, hex, random, utf8 } from '../core/bytes'
import { type Value, pack, unpack } from '../core/codec'
import { said, x25519 } from '../core/crypto'
import { bodyOf, commit } from '../core/operations'
import { bytes, maybe, number, row, text, type Row } from '../core/rows'
import { type RecordOrigin, decodeRecordOrigin } from '../core/wire/summary'
import { type Reader, converse } from './conversation'
import { type EmergencyNote, readNote } from './emergency-notes'
import { told } from './words'

/** `windows` are RecordWindows of p2pledger/records/wire/summary_wire.py. With `only`, no other records are requested. */
export interface Wish { patient: string; windows: Value[]; only?: Value[] }
export interface WindowContent { refs: Row; hasMore: boolean; coverage: Coverage }

/** One request, and what came of it. */
export interface Access {
  id: Bytes
  pid: Bytes
  custodian: Bytes
  salt: Bytes
  scope: Row
  /** Of the key to which validators seal their shares. It never leaves this page. */
  secret: Bytes
  key: Bytes
  /** In words; null where it was allowed. */
  denial: string | null
  sealed: Row[]
}

export const ACCESS_REQUEST = 30
export const Field = { id: 1, pid: 3, purpose: 5, scope: 7, key: 12, pop: 13, reason: 15 }
const SIGNED_FOR_MS = 600_000

/** Several hospitals are asked at once, before the chain has seen any of the requests. */
const lastNonces = new Map<string, number>()

/** The drafted request with a key of this page in it, signed; unless it is another than the person has asked for. */
export async function signAccess({ ledger, persona: reader, ...wish }: Reader, [drafted, cosigners, salt, scope, custodian]: Row, secret: Bytes) {
  const request = [...row(drafted)]
  // A gateway offers an emergency request without a reason if it is meant to be denied.
  const reason = wish.reason === null || request[Field.reason] === null ? null : commit(bytes(salt), 'text/plain', utf8(wish.reason))
  const isWished = request[0] === ACCESS_REQUEST && request[Field.purpose] === wish.purpose
  demand(isWished && equal(pack(maybe(bytes, request[Field.reason])), pack(reason)), 'another request')

  const id = bytes(request[Field.id])
  const key = x25519.getPublicKey(secret)
  request[Field.key] = key
  request[Field.pop] = await reader.sign(said('p2pl/access-pop/1', ledger.chain, pack([key, id, request[Field.scope]!])))

  const unused = await ledger.ask(reader, async (session) => number((await session.call('account'))[1]))
  const nonce = Math.max(unused, (lastNonces.get(hex(reader.account)) ?? 0) + 1)
  lastNonces.set(hex(reader.account), nonce)
  const expiresMs = ledger.nowMs() + SIGNED_FOR_MS
  const { body, inner } = bodyOf(ledger.chain, reader, nonce, expiresMs, [request], row(cosigners).map(bytes))
  const about = { id, pid: bytes(request[Field.pid]), custodian: bytes(custodian), salt: bytes(salt), scope: row(scope) }
  const access: Access = { ...about, secret, key, denial: null, sealed: [] }
  return { access, transaction: [await reader.sign(body), body, inner] }
}

/** Request the records. Each access is a line in the patient's log. An older vault sends no `origins`. Throws Declined, Unavailable, ProofError. */
export async function askFor(reader: Reader, wish: Wish): Promise<{ windows: WindowContent[]; origins: RecordOrigin[] | null; accesses: Access[]; need: Value; notes: EmergencyNote[] }> {
  const form = [reader.persona.account, wish.patient, wish.windows, reader.purpose, reader.reason, reader.confirmation ?? null, wish.only ?? null]
  const accesses: Access[] = []
  const notes: EmergencyNote[] = []
  let windows: WindowContent[] = []
  let origins: RecordOrigin[] | null = null
  let need: Value = null
  for await (const { kind, fields, reply } of converse(reader, 'ask', form)) {
    if (kind === 'listed') {
      windows = row(fields[0]).map(row).map(([refs, hasMore, coverage]) => ({ refs: row(refs), hasMore: hasMore === true, coverage: text(coverage) as Coverage }))
      origins = fields[1] ? row(fields[1]).map((one) => decodeRecordOrigin(one)) : null
    } else if (kind === 'need') {
      need = fields[0]!
    } else if (kind === 'note') {
      notes.push(readNote(fields))
    } else if (kind === 'sign') {
      const { access, transaction } = await signAccess(reader, fields, random(32))
      accesses.push(access)
      reply(transaction)
    } else {
      const access = accesses.at(-1) ?? fail('an answer without a request')
      if (kind === 'decided') access.denial = fields[0] === 0 ? null : ((told.terms.denials as Record<string, string>)[text(fields[2])] ?? text(fields[1]))
      else access.sealed.push(...row(fields[0]).map((one) => row(unpack(bytes(one)))))
    }
  }
  return { windows, origins, accesses, need, notes }
}
