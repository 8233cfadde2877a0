/** A patient's records, opened and checked; and which kind of record each compartment on the ledger holds. */

import { recordKey } from '../clinical/source'
import { type Permission } from '../core/affairs'
import { type Bytes, fail, hex, unhex } from '../core/bytes'
import { firstBoxSecrets } from '../core/claim'
import { unpack } from '../core/codec'
import { list } from '../core/decoding'
import { Unavailable } from '../core/errors'
import { type Wallet, boxSecrets } from '../core/keyring'
import { boxOpener } from '../core/opening'
import { type SealedRecord, fetchCopy, fetchManifests, fetchRecords } from '../core/own-records'
import { type CopiedBatch, type ListedRecord, type ShelvedRecord, listBatch } from '../core/records'
import { bytes } from '../core/rows'
import { decodeRecordedBatch } from '../core/wire/records'
import { keep, kept } from '../keep'
import { shown, words } from '../words'
import { type Patient } from './patient.svelte'
import { depositSpareKeys, prepareSpareKeys } from './spare-keys'
import { type Kind, kindOf } from './titles'

/** One hospital's vault records, listed but not yet fetched. */
export interface OwnChart {
  listed: ListedRecord[]
  /** Whether some batches are encrypted to a key that the wallet does not have. */
  hasClosed: boolean
  /** Download these records, and return a function that decrypts and verifies any of them that have arrived. */
  fetch(wanted: readonly ListedRecord[]): Promise<(some: readonly ListedRecord[]) => Promise<ShelvedRecord[]>>
}
export interface Shelf { kind: Kind; isSensitive: boolean }
/** By the handles of compartments. */
export type Shelves = Record<string, Shelf>

/** FetchOwnPart's limit. */
const FETCHED_MAX = 2048
const indexOf = ([proof]: SealedRecord) => proof.leaf.index

/** Return the manifests, and the records too if they come from a file or from a vault that can only send everything. */
async function download({ ledger, persona }: Patient, file?: readonly CopiedBatch[]) {
  const unlessOutdated = (error: unknown) => (error instanceof Unavailable ? null : Promise.reject(error))
  const manifests = file ? null : await ledger.atVault(persona, (vault) => fetchManifests(vault).catch(unlessOutdated))
  const copy = manifests ? [] : (file ?? (await ledger.atVault(persona, fetchCopy)))
  return {
    batches: manifests ?? copy.map((one) => ({ id: one.batchId, manifest: one.manifest, indices: one.records.map(indexOf) })),
    copied: manifests ? null : new Map(copy.flatMap(({ batchId, records }) => records.map((one) => [recordKey(batchId, indexOf(one)), one] as const))),
  }
}

async function fetchSealed({ ledger, persona }: Patient, wanted: readonly ListedRecord[]): Promise<Map<string, SealedRecord>> {
  const found = new Map<string, SealedRecord>()
  for (let at = 0; at < wanted.length; at += FETCHED_MAX) {
    const some = await ledger.atVault(persona, (vault) => fetchRecords(vault, wanted.slice(at, at + FETCHED_MAX)))
    for (const { batch, index, sealed } of some) found.set(recordKey(batch, index), sealed)
  }
  return found
}

/** The browser stores which kind of record each compartment holds, and nothing of the records. */
async function decrypt(patient: Patient, wanted: readonly ListedRecord[], sealed: Map<string, SealedRecord>): Promise<ShelvedRecord[]> {
  const records: ShelvedRecord[] = []
  for (const one of wanted) {
    const found = sealed.get(recordKey(one.batch, one.index))
    if (found) records.push(await one.open(found))
    if (records.length % 16 === 0) await new Promise((done) => setTimeout(done)) // Let the screen update.
  }
  if (records.length) await keep(`shelves/${patient.id}`, { ...(await kept(`shelves/${patient.id}`)), ...shelvesOf(records) })
  return records
}

/** Return the wallet's box secrets and those of lost phones. The caller reports records that none of them opens. */
async function allBoxSecrets(patient: Patient, wallet: Wallet): Promise<Bytes[]> {
  const own = boxSecrets(wallet, patient.persona.organisation)
  await prepareSpareKeys(wallet, patient.house)
  const sealed = await depositSpareKeys(patient)
  const opened = sealed && boxOpener(own[0]!)(sealed)
  return [...new Set([...own, ...(opened ? list(bytes)(unpack(opened)) : [])].map(hex))].map(unhex)
}

/** List the records in the hospital's vault, or in a file from its desk. Throws ProofError and Unavailable. */
export async function openChart(patient: Patient, wallet: Wallet, file?: readonly CopiedBatch[]): Promise<OwnChart> {
  const { ledger, persona, view } = patient
  const { batches, copied } = await download(patient, file)
  const proven = await ledger.ask(persona, (session) => ledger.rows(session, 'batch', batches.map((one) => one.id)))
  const terms = new Map(proven.map(decodeRecordedBatch).map((one) => [hex(one.terms.batchId), one.terms]))
  const own = await allBoxSecrets(patient, wallet)
  const secrets = [...own, ...firstBoxSecrets(view.status?.firstBox ?? null, view.pid, own)]
  const openers = secrets.map(boxOpener)
  const lists = []
  for (const batch of batches) lists.push(await listBatch(batch, terms.get(hex(batch.id)) ?? fail('a batch that the ledger does not have'), persona.did, openers))
  return {
    listed: lists.flatMap((some) => some ?? []),
    hasClosed: lists.includes(null),
    async fetch(wanted) {
      const sealed = copied ?? (await fetchSealed(patient, wanted))
      return (some) => decrypt(patient, some, sealed)
    },
  }
}

/** Find out what each compartment holds, by opening one record of each. */
export async function findShelves(chart: OwnChart): Promise<Shelves> {
  const samples = [...new Map(chart.listed.map((one) => [hex(one.compartment), one])).values()]
  return shelvesOf(await (await chart.fetch(samples))(samples))
}

/** By what the proven records say, never by the manifest's names: a forged one could call mental health allergies. */
function shelvesOf(records: readonly ShelvedRecord[]): Shelves {
  const shelves: Shelves = {}
  for (const record of records) {
    const [{ compartment, isSensitive }, kind] = [record, kindOf(record)]
    const known = shelves[hex(compartment)] ?? { kind, isSensitive }
    shelves[hex(compartment)] = { kind: known.kind === kind ? kind : 'other', isSensitive: known.isSensitive || isSensitive }
  }
  return shelves
}

/** "a part of my records (Allergies and Medicines)" */
export function partOf(shelves: readonly Shelf[]): string {
  const { groups } = words.records
  const kinds = (Object.keys(groups) as Kind[]).filter((kind) => shelves.some((one) => one.kind === kind))
  const sensitive = shelves.some((one) => one.isSensitive) ? `, ${words.allow.evenSensitive}` : ''
  return `${words.extents.part} (${shown.list(kinds.map((kind) => groups[kind]))}${sensitive})`
}

/** With its kinds of records, where this device knows all of its compartments. */
export function extentOf(permission: Permission, known: Shelves): string {
  const shelves = (permission.compartments ?? []).map((handle) => known[hex(handle)])
  return shelves.length && shelves.every((one) => one !== undefined) ? partOf(shelves) : words.extents[permission.extent]
}
