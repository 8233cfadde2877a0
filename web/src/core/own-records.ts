/** Download a patient's own encrypted records from a vault in parts (p2pledger/records/wire/patient_wire.py, FetchOwnPart). */

import { type Bytes, demand, equal, hex, joined } from './bytes'
import { type Value, unpack } from './codec'
import { integer, list, sourceOf, tuple } from './decoding'
import { TooMuch } from './errors'
import { bytes } from './rows'
import { type VaultLine, askVault } from './vault'
import { type CopiedBatch, type OwnReply, type PieceMark, decodeOwnReply, decodeRecordProof } from './wire/records'
import { encodeFetchOwn, encodeFetchOwnPart } from './wire/requests'

/** A reply has up to 2 MiB, and a phone holds the records both encrypted and decrypted. */
const REPLIES_MAX = 64
/** As of a copy in a file: a phone holds the records sealed and open. */
const COPY_BYTES_MAX = 128 * 2 ** 20
const COPY_REPLIES_MAX = 80

export type SealedRecord = CopiedBatch['records'][number]
interface Piece { batch: Bytes; number: number; parts: Bytes[] }

/** A batch's encrypted manifest, and the indices of the records that have no later version. */
export interface ListedBatch { id: Bytes; manifest: Bytes; indices: number[] }

async function fetchPieces(vault: VaultLine, refs: readonly Value[]): Promise<{ batch: Bytes; piece: number; data: Bytes }[]> {
  const parts: OwnReply['parts'] = []
  let start: Value = null
  for (let asked = 0; asked < REPLIES_MAX; asked++) {
    const reply: OwnReply = await askVault(vault, encodeFetchOwnPart({ start, records: refs }), decodeOwnReply)
    parts.push(...reply.parts)
    start = reply.rest && sourceOf(reply.rest)
    if (start !== null) continue
    const pieces = Map.groupBy(parts, ([mark]) => `${hex(mark.batchId)} ${mark.piece}`)
    return [...pieces.values()].map((all) => ({ batch: all[0]![0].batchId, piece: all[0]![0].piece, data: joined(all.map(([, data]) => data)) }))
  }
  throw new TooMuch('more records than a browser holds')
}

export async function fetchManifests(vault: VaultLine): Promise<ListedBatch[]> {
  const batches = Map.groupBy(await fetchPieces(vault, []), (one) => hex(one.batch))
  return [...batches.values()].map(([manifest, listed]) => ({ id: manifest!.batch, manifest: manifest!.data, indices: list(integer)(unpack(bytes(listed?.data))) }))
}

/** Return each record's proof and ciphertext. `wanted` must not be empty. */
export async function fetchRecords(vault: VaultLine, wanted: readonly { batch: Bytes; index: number }[]): Promise<{ batch: Bytes; index: number; sealed: SealedRecord }[]> {
  const pieces = await fetchPieces(vault, wanted.map((one) => [one.batch, one.index]))
  return pieces.map(({ batch, piece, data }) => ({ batch, index: piece - 1, sealed: decodeSealedRecord(unpack(data)) }))
}

/** A piece that holds a record: its proof and its ciphertext. */
const decodeSealedRecord = tuple(decodeRecordProof, bytes)

/** The sealed records of the patient who asks. Throws TooMuch. */
export async function fetchCopy(vault: VaultLine): Promise<CopiedBatch[]> {
  const pieces: Piece[] = []
  let start: Value = null
  let room = COPY_BYTES_MAX
  for (let asked = 0; asked < COPY_REPLIES_MAX && room >= 0; asked++) {
    const { parts, rest }: OwnReply = await askVault(vault, encodeFetchOwn({ start }), decodeOwnReply)
    for (const [mark, data] of parts) {
      room -= data.length
      append(pieces, mark, data)
    }
    if (rest === null && room >= 0) return batchesOf(pieces)
    start = rest && sourceOf(rest)
  }
  throw new TooMuch('more records than a browser holds')
}

function append(pieces: Piece[], { batchId: batch, piece }: PieceMark, data: Bytes): void {
  const last = pieces.at(-1)
  if (last && equal(last.batch, batch) && last.number === piece) last.parts.push(data)
  else pieces.push({ batch, number: piece, parts: [data] })
}

function batchesOf(pieces: readonly Piece[]): CopiedBatch[] {
  const batches: CopiedBatch[] = []
  for (const piece of pieces) {
    const data = joined(piece.parts)
    const last = batches.at(-1)
    if (piece.number === 0) {
      demand(!batches.some((one) => equal(one.batchId, piece.batch)), 'a batch twice')
      batches.push({ batchId: piece.batch, manifest: data, records: [] })
    } else {
      demand(last !== undefined && equal(last.batchId, piece.batch), 'a record without its manifest')
      last.records.push(decodeSealedRecord(unpack(data)))
    }
  }
  return batches
}
