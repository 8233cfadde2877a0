/** From sealed records to their bytes, with the validators' shares (p2pledger/records/reader.py). */

import { type Bytes, equal, fail, u64 } from '../core/bytes'
import { pack } from '../core/codec'
import { Unavailable } from '../core/errors'
import { type Persona } from '../core/keyring'
import { type JointKey, openCapsule, openObject, readJointKey } from '../core/opening'
import { commit } from '../core/operations'
import { type OwnRecord } from '../core/records'
import { type Row, bytes, number, row, text } from '../core/rows'
import { encodeIntegrityAlert } from '../core/wire/requests'
import { type Ledger } from '../ledger'
import type { Access } from './reading'

/** Of capsules that are sealed to a one-time secret, which the pages cannot open. */
const ONE_TIME = 0
const RELEASE = 1
const PORTION = 64
const TRIES = 5
/** Validators use new shares before a checkpoint proves them, which can take some seconds. */
const TRIES_AFTER_RESHARING = 9
const pause = (ms: number) => new Promise((done) => setTimeout(done, ms))

async function provenKey(ledger: Ledger, reader: Persona, epoch: number): Promise<JointKey> {
  const [active] = await ledger.ask(reader, (session) => ledger.rows(session, 'jointKey', [u64(epoch)]))
  return readJointKey(active)
}

/** By holder, one share per record, and the key that they fit. A node may be a block behind the one that has decided. */
export async function sharesOf(ledger: Ledger, reader: Persona, access: Access, records: Row[], key: JointKey) {
  const openings = records.map(([ref, , capsule, epoch, proof]) => [row(ref)[0]!, proof!, epoch!, capsule!])
  const request = [RELEASE, access.id, access.salt, access.scope, openings]
  const shares = new Map<number, Bytes[]>()
  let wasReshared = false
  for (let tried = 1; ; tried++) {
    const failures = await ledger.askEach(reader, async (session) => {
      const [, holder, , shareEpoch, some] = await session.call('shares', request)
      if (shareEpoch === key.shareEpoch) shares.set(number(holder), row(some).map(bytes))
      wasReshared ||= number(shareEpoch) > key.shareEpoch
    })
    if (shares.size >= key.commitments.length) return { key, shares }
    if (tried >= (wasReshared ? TRIES_AFTER_RESHARING : TRIES)) throw failures[0] ?? new Unavailable('too few validators')
    await pause(300 * tried)
    const newest = wasReshared ? await provenKey(ledger, reader, number(records[0]![3])) : key
    if (newest.shareEpoch > key.shareEpoch) {
      key = newest
      shares.clear()
    }
  }
}

async function opened(ledger: Ledger, reader: Persona, access: Access, record: Row, key: JointKey, shares: Map<number, Bytes>): Promise<OwnRecord> {
  const [ref, object, capsule, epoch, proof, salt, mediaType] = record
  const [batch, index] = row(ref)
  const [, commitment, , , , month] = row(row(proof)[0])
  const label = ['record', ledger.chain, access.custodian, access.pid, batch!, index!, epoch!]
  const context = [access.id, access.key]
  const { contentKey } = openCapsule(key, bytes(capsule), label, context, access.secret, shares)
  const bound = pack(['p2pl/record/1', ref!, access.pid, access.custodian])
  const data = await openObject(bytes(object), bound, () => contentKey).catch(() => null)
  const found = data ? commit(bytes(salt), text(mediaType), data) : new Uint8Array(32)
  if (!data || !equal(found, bytes(commitment))) {
    // The patient must hear of it whatever the custodian says, and the reader even if the report fails.
    const alert = encodeIntegrityAlert({ batchId: bytes(batch), index: number(index), accessId: access.id, expected: bytes(commitment), found })
    await ledger.submitAll(reader, [alert]).catch(() => null)
    return fail(data ? 'a record that was changed' : 'a record that does not open')
  }
  return { batch: bytes(batch), index: number(index), mediaType: text(mediaType), data, month: number(month) }
}

/** One after the other, so that the first can be read at once. Throws Refused, Unavailable, ProofError. */
export async function* openRecords(ledger: Ledger, reader: Persona, access: Access): AsyncGenerator<OwnRecord> {
  for (const epoch of new Set(access.sealed.map((one) => number(one[3])))) {
    if (epoch === ONE_TIME) continue
    let key = await provenKey(ledger, reader, epoch)
    const alike = access.sealed.filter((one) => one[3] === epoch)
    for (let at = 0; at < alike.length; at += PORTION) {
      const records = alike.slice(at, at + PORTION)
      const released = await sharesOf(ledger, reader, access, records, key)
      const shares = [...released.shares]
      key = released.key
      for (const [place, record] of records.entries()) {
        yield opened(ledger, reader, access, record, key, new Map(shares.map(([holder, some]) => [holder, some[place]!])))
        await pause(0) // the screen stays alive
      }
    }
  }
}
