/** A patient's records, opened and checked; and which kind of record each compartment on the ledger holds. */

import { type Permission } from '../core/affairs'
import { equal, hex } from '../core/bytes'
import { firstBoxSecrets } from '../core/claim'
import { type Wallet, boxSecrets } from '../core/keyring'
import { type CopiedBatch, type ShelvedRecord, openBatch } from '../core/records'
import { bytes, row } from '../core/rows'
import { keep, kept } from '../keep'
import { shown, words } from '../words'
import { type Patient } from './patient.svelte'
import { type Kind, type Titled, titled } from './titles'

export interface Chart { records: Titled[]; hasClosed: boolean; shelves: Shelves }
export interface Shelf { kind: Kind; isSensitive: boolean }
/** By the handles of compartments. */
export type Shelves = Record<string, Shelf>

/** Throws ProofError. The browser keeps what the compartments hold, and nothing of the records. */
export async function openChart({ ledger, persona, id, view }: Patient, copy: readonly CopiedBatch[], wallet: Wallet): Promise<Chart> {
  const ids = copy.map((one) => one.id)
  const proven = await ledger.ask(persona, (session) => ledger.rows(session, 'batch', ids))
  const own = boxSecrets(wallet, persona.organisation)
  const secrets = [...own, ...firstBoxSecrets(view.status?.firstBox ?? null, view.pid, own)]
  const opened = []
  for (const batch of copy) {
    const terms = proven.map(([one]) => row(one)).find(([, of]) => equal(bytes(of), batch.id))
    opened.push(await openBatch(batch, row(terms), persona.did, secrets))
  }
  const records = opened.flatMap((some) => some ?? []).map(titled).sort((a, b) => b.month - a.month)
  const shelves = shelvesOf(records)
  await keep(`shelves/${id}`, { ...(await kept(`shelves/${id}`)), ...shelves })
  return { records, hasClosed: opened.includes(null), shelves }
}

/** By what the proven records say, never by the manifest's names: a forged one could call mental health allergies. */
function shelvesOf(records: readonly (ShelvedRecord & Titled)[]): Shelves {
  const shelves: Shelves = {}
  for (const { compartment, kind, isSensitive } of records) {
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
