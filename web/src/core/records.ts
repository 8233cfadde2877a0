/** A patient's own records from a sealed copy (p2pledger/portal/record_copies.py), and asking for their erasure. */

import { type Bytes, compare, concat, demand, equal, fail, random, utf8 } from './bytes'
import { type Value, pack, unpack } from './codec'
import { sha256 } from './crypto'
import { bytes16, list, oneOf, sourceOf, tuple } from './decoding'
import { WrongFile } from './errors'
import { openObject } from './opening'
import { commit } from './operations'
import { type Origin, originsIn } from './origins'
import type { ListedBatch, SealedRecord } from './own-records'
import { sealTo } from './sealing'
import { rootFromPath } from './verify'
import { type CopiedBatch, type ManifestEntry, type RecordBatch, decodeCopiedBatch, decodeManifest } from './wire/records'
import { encodeEraseRequest } from './wire/requests'

type BoxOpener = (sealed: Bytes) => Bytes | null
export type { CopiedBatch }
export interface OwnRecord { batch: Bytes; index: number; mediaType: string; data: Bytes; /** 202611 */ month: number; origin?: Origin }
export interface ShelvedRecord extends OwnRecord {
  compartment: Bytes
  isSensitive: boolean
  /** The outermost visit that it belongs to. Only the handle is proven. */
  encounter?: { id: string; handle: Bytes }
}

/** Parse a file from the desk. Throws WrongFile. */
export function readCopy(file: Bytes): { pid: Bytes; batches: CopiedBatch[] } {
  try {
    const [, pid, batches] = tuple(oneOf('p2pledger/sealed-copy/1'), bytes16, list(decodeCopiedBatch))(unpack(file))
    return { pid, batches }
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
  open(sealed: SealedRecord): Promise<ShelvedRecord>
}

/**
 * Decrypt a batch's manifest and list its records. Return null if it is encrypted to none of these keys.
 *
 * Anybody can encrypt something to a patient, so each record must lead to the root in the batch's proven `terms`.
 */
export async function listBatch(batch: ListedBatch, terms: RecordBatch, patient: Bytes, openers: readonly BoxOpener[]): Promise<ListedRecord[] | null> {
  demand(equal(terms.pid, patient), 'the records of somebody else')
  for (const opener of openers) {
    const manifest = await openObject(batch.manifest, concat(utf8('p2pl/manifest/1'), batch.id), opener)
    if (manifest === null) continue
    const decoded = decodeManifest(unpack(manifest))
    const [entries, originOf] = [new Map(decoded.entries.map((entry) => [entry.index, entry])), originsIn(decoded)]
    return batch.indices.map((index) => {
      const entry = entries.get(index) ?? fail('a record that its manifest does not have')
      return {
        batch: batch.id, index, size: entry.size, type: entry.resourceType, id: entry.resourceId, date: entry.clinicalDate ?? '',
        resourceClass: entry.resourceClass, compartment: entry.compartment, open: async (sealed) => ({ ...(await openRecord(sealed, entry, terms, opener)), origin: originOf(entry) }),
      }
    })
  }
  return null
}

async function openRecord([{ leaf, path }, sealed]: SealedRecord, entry: ManifestEntry, terms: RecordBatch, opener: BoxOpener): Promise<ShelvedRecord> {
  const { index, salt, mediaType, compartment } = entry
  const reached = rootFromPath(sha256(concat(Uint8Array.of(0), pack(sourceOf(leaf)))), index, terms.n, path)
  demand(leaf.compartments.some((one) => equal(one, compartment)), 'a record in another compartment')
  const data = (await openObject(sealed, pack(['p2pl/record/1', [terms.batchId, index], terms.pid, terms.custodian]), opener)) ?? fail('a record that does not open')
  demand(salt.length === 32 && Object.hasOwn(ENDINGS, mediaType), 'a commitment that is cut elsewhere')
  demand(equal(reached, terms.root) && equal(commit(salt, mediaType, data), leaf.commitment), 'a record that the ledger does not have')
  const encounter = leaf.encounter && entry.encounter ? { id: entry.encounter, handle: leaf.encounter } : undefined
  return { batch: terms.batchId, index, mediaType, data, month: leaf.month, compartment, isSensitive: leaf.labels.length > 0, encounter }
}

/** `MEDIA_TYPES` of p2pledger/health/records/commitments.py, and how their files end. */
export const ENDINGS: Record<string, string> = {
  'application/fhir+json': 'json', 'application/json': 'json', 'application/dicom': 'dcm', 'application/octet-stream': 'bin', 'application/pdf': 'pdf',
  'image/jpeg': 'jpg', 'image/png': 'png', 'text/csv': 'csv', 'text/plain': 'txt', 'text/xml': 'xml',
}

/** So many always fit one decision of the custodian. */
export const ERASED_MAX = 256

/** The ledger learns how many; the letter tells the custodian which (p2pledger/custodian/erasure/steps.py). */
export function askErasure(pid: Bytes, custodianBox: Bytes, records: readonly OwnRecord[]): { id: Bytes; operation: Value; letter: Bytes } {
  const [id, salt] = [random(16), random(32)]
  const refs = records.toSorted((a, b) => compare(a.batch, b.batch) || a.index - b.index).map((one) => [one.batch, one.index])
  const operation = encodeEraseRequest({ eraseId: id, pid, asker: 'patient', scopeCommit: sha256(concat(salt, pack(refs))), nRecords: refs.length })
  return { id, operation, letter: sealTo(custodianBox, pack([id, pid, salt, refs])) }
}
