/** A patient's own records from a sealed copy (p2pledger/portal/record_copies.py), and asking for their erasure. */

import { type Bytes, compare, concat, demand, equal, fail, random, utf8 } from './bytes'
import { type Value, pack, unpack } from './codec'
import { sha256 } from './crypto'
import { WrongFile } from './errors'
import { boxOpener, openObject } from './opening'
import { commit } from './operations'
import { type Row, bytes, number, row, text } from './rows'
import { sealTo } from './sealing'
import { rootFromPath } from './verify'

export interface CopiedBatch { id: Bytes; manifest: Bytes; records: Row[] }
export interface OwnRecord { batch: Bytes; index: number; mediaType: string; data: Bytes; /** 202611 */ month: number }
export interface ShelvedRecord extends OwnRecord { compartment: Bytes; isSensitive: boolean }

/** Throws WrongFile unless it is a copy for this patient. */
export function readCopy(file: Bytes, pid: Bytes): CopiedBatch[] {
  try {
    const [format, of, batches] = row(unpack(file))
    demand(format === 'p2pledger/sealed-copy/1' && equal(bytes(of), pid), 'another file')
    return row(batches).map(row).map(([id, manifest, records]) => ({ id: bytes(id), manifest: bytes(manifest), records: row(records).map(row) }))
  } catch {
    throw new WrongFile('no copy of this patient’s records')
  }
}

/**
 * Null where it is sealed to none of these keys. Anybody can seal something to a patient, so each record must lead to
 * the root in the batch's proven `terms`, and the manifest is believed in nothing else. Throws ProofError.
 */
export async function openBatch(batch: CopiedBatch, terms: Row, patient: Bytes, secrets: readonly Bytes[]): Promise<ShelvedRecord[] | null> {
  const [, , pid, custodian, , size, root] = terms
  demand(equal(bytes(pid), patient), 'the records of somebody else')
  for (const open of secrets.map(boxOpener)) {
    const manifest = await openObject(batch.manifest, concat(utf8('p2pl/manifest/1'), batch.id), open)
    if (manifest === null) continue
    const entries = new Map(row(row(unpack(manifest))[4]).map(row).map((entry) => [entry[0], entry]))
    const records = new Map<number, ShelvedRecord>()
    for (const [proof, sealed] of batch.records) {
      const [leaf, , path] = row(proof)
      const [at, commitment, , , , month, compartments, , labels] = row(leaf)
      const index = number(at)
      const reached = rootFromPath(sha256(concat(Uint8Array.of(0), pack(leaf!))), index, number(size), row(path).map(bytes))
      const entry = row(entries.get(index))
      const [, , salt, , mediaType] = entry
      const compartment = bytes(entry[12])
      demand(row(compartments).some((one) => equal(bytes(one), compartment)), 'a record in another compartment')
      const data = (await openObject(bytes(sealed), pack(['p2pl/record/1', [batch.id, index], patient, custodian!]), open)) ?? fail('a record that does not open')
      demand(bytes(salt).length === 32 && Object.hasOwn(ENDINGS, text(mediaType)), 'a commitment that is cut elsewhere')
      demand(equal(reached, bytes(root)) && equal(commit(bytes(salt), text(mediaType), data), bytes(commitment)), 'a record that the ledger does not have')
      records.set(index, { batch: batch.id, index, mediaType: text(mediaType), data, month: number(month), compartment, isSensitive: row(labels).length > 0 })
      if (records.size % 16 === 0) await new Promise((done) => setTimeout(done)) // the screen stays alive
    }
    return [...records.values()]
  }
  return null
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
