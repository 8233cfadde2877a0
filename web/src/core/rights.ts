/** Notes and requests for corrections, at the vault of a patient's hospital (p2pledger/records/wire/rights_wire.py). */

import { type Bytes, concat, demand, equal, fail, random, utf8 } from './bytes'
import { pack, unpack } from './codec'
import { list } from './decoding'
import { sealTo } from './sealing'
import { type VaultLine, askVault } from './vault'
import { decodeDone } from './wire/privacy'
import * as wire from './wire/requests'
import { type Correction, type DisputedRecord, decodeCorrection, decodeCorrectionsReply } from './wire/rights'

const NAME_CHARACTERS_MAX = 300
const DELETION_MARK = utf8('deletion')

/** Return the id of a request that asks for a record on a FHIR server to be deleted, instead of corrected. */
export const deletionId = (): Bytes => concat(DELETION_MARK, random(8))
export const isDeletion = (id: Bytes): boolean => equal(id.subarray(0, 8), DELETION_MARK)

/** A patient's id at a hospital, and the hospital's box key. */
export interface Recipient {
  pid: Bytes
  box: Bytes
  /** The sender's id, if that is a proxy. */
  proxy: Bytes | null
}
/** `id` is random. Keep it for a second attempt, so that nothing is stored twice. */
export interface Note {
  id: Bytes
  text: string
  isSensitive: boolean
  language: string
}

const shortened = (text: string) => [...text].slice(0, NAME_CHARACTERS_MAX).join('')

export async function addNote(vault: VaultLine, { pid, box, proxy }: Recipient, note: Note): Promise<void> {
  const sealed = sealTo(box, pack(wire.encodePatientNote({ ...note, pid, proxy })))
  await askVault(vault, wire.encodeAddNote({ sealed }), decodeDone)
}

export async function requestCorrection(
  vault: VaultLine,
  { pid, box, proxy }: Recipient,
  { id, record: { title, name, stored }, text }: { id: Bytes; record: DisputedRecord; text: string },
): Promise<void> {
  const record = wire.encodeDisputedRecord({
    title: shortened(title),
    name: shortened(name),
    stored: stored && [stored.batchId, stored.index],
  })
  const sealed = sealTo(box, pack(wire.encodeCorrectionRequest({ pid, id, record, text, proxy })))
  await askVault(vault, wire.encodeRequestCorrection({ sealed }), decodeDone)
}

/** Return the requests that the caller may see, oldest first. `open` decrypts with her current box key. */
export async function fetchCorrections(
  vault: VaultLine,
  pid: Bytes,
  open: (sealed: Bytes) => Bytes | null,
): Promise<Correction[]> {
  const found: Correction[] = []
  for (;;) {
    const { sealed, total } = await askVault(
      vault,
      wire.encodeListCorrections({ pid, start: found.length }),
      decodeCorrectionsReply,
    )
    const page = list(decodeCorrection)(unpack(open(sealed) ?? fail('an answer that does not open')))
    found.push(...page)
    if (found.length >= total) return found
    demand(page.length > 0, 'a list that ends too early')
  }
}

/** Return when an answer is due: after one month, by Article 12(3) of the GDPR. */
export function dueMsOf(askedMs: number): number {
  const due = new Date(askedMs)
  due.setMonth(due.getMonth() + 1)
  if (due.getDate() !== new Date(askedMs).getDate()) due.setDate(0) // That month is too short.
  return due.getTime()
}
