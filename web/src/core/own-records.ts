/** Download a patient's own encrypted records from a vault in parts (p2pledger/vault/patient_wire.py, FetchOwnPart). */

import { type Bytes, hex, joined } from './bytes'
import { type Value, unpack } from './codec'
import { TooMuch } from './errors'
import { type Row, bytes, number, row } from './rows'
import { type VaultLine } from './vault'

const OWN_PART = [172, 80] as const
/** A reply has up to 2 MiB, and a phone holds the records both encrypted and decrypted. */
const REPLIES_MAX = 64

/** A batch's encrypted manifest, and the indices of the records that have no later version. */
export interface ListedBatch { id: Bytes; manifest: Bytes; indices: number[] }

async function fetchPieces(vault: VaultLine, refs: readonly Value[]): Promise<{ batch: Bytes; piece: number; data: Bytes }[]> {
  const parts: Row[] = []
  let start: Value = null
  for (let asked = 0; asked < REPLIES_MAX; asked++) {
    const [some, rest = null] = await vault.askVault(OWN_PART, start, refs)
    parts.push(...row(some).map(row).map(([mark, data]) => [...row(mark), data!]))
    start = rest
    if (start !== null) continue
    const pieces = Map.groupBy(parts, ([batch, piece]) => `${hex(bytes(batch))} ${piece}`)
    return [...pieces.values()].map((all) => ({ batch: bytes(all[0]![0]), piece: number(all[0]![1]), data: joined(all.map((one) => bytes(one[3]))) }))
  }
  throw new TooMuch('more records than a browser holds')
}

export async function fetchManifests(vault: VaultLine): Promise<ListedBatch[]> {
  const batches = Map.groupBy(await fetchPieces(vault, []), (one) => hex(one.batch))
  return [...batches.values()].map(([manifest, list]) => ({ id: manifest!.batch, manifest: manifest!.data, indices: row(unpack(bytes(list?.data))).map(number) }))
}

/** Return each record's proof and ciphertext. `wanted` must not be empty. */
export async function fetchRecords(vault: VaultLine, wanted: readonly { batch: Bytes; index: number }[]): Promise<{ batch: Bytes; index: number; sealed: Row }[]> {
  const pieces = await fetchPieces(vault, wanted.map((one) => [one.batch, one.index]))
  return pieces.map(({ batch, piece, data }) => ({ batch, index: piece - 1, sealed: row(unpack(data)) }))
}
