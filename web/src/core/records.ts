/** A patient's own records from a sealed copy (p2pledger/portal/record_copies.py), and asking for their erasure. */

import { type Bytes, compare, concat, demand, equal, fail, random, utf8 } from './bytes'
import { type Value, pack, unpack } from './codec'
import { sha256 } from './crypto'
import { WrongFile } from './errors'
import { openObject } from './opening'
import { commit } from './operations'
import type { ListedBatch } from './own-records'
import { type Row, bytes, maybe, number, row, text } from './rows'
import { sealTo } from './sealing'
import { rootFromPath } from './verify'

type BoxOpener = (sealed: Bytes) => Bytes | null
export interface CopiedBatch { id: Bytes; manifest: Bytes; records: Row[] }
export interface OwnRecord { batch: Bytes; index: number; mediaType: string; data: Bytes; /** 202611 */ month: number }
export interface ShelvedRecord extends OwnRecord {
  compartment: Bytes
  isSensitive: boolean
  /** The outermost visit that it belongs to. Only the handle is proven. */
  encounter?: { id: string; handle: Bytes }
}

/** Parse a file from the desk. Throws WrongFile. */
export function readCopy(file: Bytes): { pid: Bytes; batches: CopiedBatch[] } {
  try {
    const [format, of, batches] = row(unpack(file))
    demand(format === 'p2pledger/sealed-copy/1', 'another file')
    const copied = row(batches).map(row).map(([id, manifest, records]) => ({ id: bytes(id), manifest: bytes(manifest), records: row(records).map(row) }))
    return { pid: bytes(of), batches: copied }
  } catch {
    throw new WrongFile('not a copy of records')
  }
}

/** What a manifest says about a record. It only decides which records are fetched first. */
export interface ListedRecord {
  batch: Bytes
  index: number
  size: number
  type: string
  id: string | null
  date: string
  resourceClass: string
  compartment: Bytes
  /** Decrypt the record, given its proof and ciphertext, and verify it against the ledger. Throws ProofError. */
  open(sealed: Row): Promise<ShelvedRecord>
}

/**
 * Decrypt a batch's manifest and list its records. Return null if it is encrypted to none of these keys.
 *
 * Anybody can encrypt something to a patient, so each record must lead to the root in the batch's proven `terms`.
 */
export async function listBatch(batch: ListedBatch, terms: Row, patient: Bytes, openers: readonly BoxOpener[]): Promise<ListedRecord[] | null> {
  demand(equal(bytes(terms[2]), patient), 'the records of somebody else')
  for (const opener of openers) {
    const manifest = await openObject(batch.manifest, concat(utf8('p2pl/manifest/1'), batch.id), opener)
    if (manifest === null) continue
    const entries = new Map(row(row(unpack(manifest))[4]).map(row).map((entry) => [entry[0], entry]))
    return batch.indices.map((index) => {
      const entry = row(entries.get(index))
      const [, , , , , size, type, id, date, , resourceClass, , compartment] = entry
      return {
        batch: batch.id, index, size: number(size), type: text(type), id: maybe(text, id), date: maybe(text, date) ?? '',
        resourceClass: text(resourceClass), compartment: bytes(compartment), open: (sealed) => openRecord(sealed, entry, terms, opener),
      }
    })
  }
  return null
}

async function openRecord([proof, sealed]: Row, entry: Row, terms: Row, opener: BoxOpener): Promise<ShelvedRecord> {
  const [, batch, patient, custodian, , size, root] = terms
  const [leaf, , path] = row(proof)
  const [, commitment, , , , month, compartments, , labels, , visit] = row(leaf)
  const [index, salt, mediaType, compartment] = [number(entry[0]), bytes(entry[2]), text(entry[4]), bytes(entry[12])]
  const reached = rootFromPath(sha256(concat(Uint8Array.of(0), pack(leaf!))), index, number(size), row(path).map(bytes))
  demand(row(compartments).some((one) => equal(bytes(one), compartment)), 'a record in another compartment')
  const data = (await openObject(bytes(sealed), pack(['p2pl/record/1', [batch!, index], patient!, custodian!]), opener)) ?? fail('a record that does not open')
  demand(salt.length === 32 && Object.hasOwn(ENDINGS, mediaType), 'a commitment that is cut elsewhere')
  demand(equal(reached, bytes(root)) && equal(commit(salt, mediaType, data), bytes(commitment)), 'a record that the ledger does not have')
  const encounter = visit && entry[13] ? { id: text(entry[13]), handle: bytes(visit) } : undefined
  return { batch: bytes(batch), index, mediaType, data, month: number(month), compartment, isSensitive: row(labels).length > 0, encounter }
}

/** `MEDIA_TYPES` of p2pledger/health/records/commitments.py, and how their files end. */
export const ENDINGS: Record<string, string> = {
  'application/fhir+json': 'json', 'application/json': 'json', 'application/dicom': 'dcm', 'application/octet-stream': 'bin', 'application/pdf': 'pdf',
  'image/jpeg': 'jpg', 'image/png': 'png', 'text/csv': 'csv', 'text/plain': 'txt', 'text/xml': 'xml',
}

/** So many always fit one decision of the custodian. */
export const ERASED_MAX = 256

/** The ledger learns how many; the letter tells the custodian which (p2pledger/custodian/erasure.py). */
export function askErasure(pid: Bytes, custodianBox: Bytes, records: readonly OwnRecord[]): { id: Bytes; operation: Value; letter: Bytes } {
  const [id, salt] = [random(16), random(32)]
  const refs = records.toSorted((a, b) => compare(a.batch, b.batch) || a.index - b.index).map((one) => [one.batch, one.index])
  return { id, operation: [56, id, pid, 'patient', sha256(concat(salt, pack(refs))), refs.length], letter: sealTo(custodianBox, pack([id, pid, salt, refs])) }
}
