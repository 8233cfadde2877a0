/** Which of a patient's allergies, current medicines and lasting diagnoses a choice of hers would keep from those who treat her. */

import { entriesOf, idOf, resourceOf } from '../clinical/entries'
import { type Json } from '../clinical/fhir'
import { type Section, SELECTORS } from '../clinical/sections'
import { type Source } from '../clinical/source'
import { type Bytes } from '../core/bytes'
import { fetchRecordHandles } from '../core/effects'
import { type Wallet } from '../core/keyring'
import { type ShelvedRecord } from '../core/records'
import { type Patient } from './patient.svelte'
import { onlineSources } from './sources'

/** Only a record from a vault is `stored`, and says whether it is sensitive. `visit` is the id in its own reference. */
export interface Essential { patient: Patient; title: string; isAllergy: boolean; isDiagnosis?: boolean; stored?: ShelvedRecord; visit?: string; id?: string; isLasting?: boolean }
export interface Essentials { found: Essential[]; hasGaps: boolean }

export const ESSENTIALS: Section[] = ['allergies', 'medicines', 'drugs']

async function loadFrom(patient: Patient, source: Source, sections: readonly Section[], onGap: () => void): Promise<Essential[]> {
  const loaded = []
  for await (const { section, records, hasMore, hasGaps } of source.load(sections.map((section) => ({ section, count: SELECTORS[section].first })))) {
    loaded.push(...records.map((record) => ({ record, source, section, resource: resourceOf(record) })))
    if (hasMore || hasGaps) onGap()
  }
  const entries = entriesOf(loaded).filter((one) => one.resource?.resourceType !== 'Medication')
  return entries.filter((one) => one.isCurrent).map(({ title, section, record, resource }) => {
    const visit = (resource as Json)?.encounter ?? (resource as Json)?.context
    const isLasting = JSON.stringify((resource as Json)?.category ?? []).includes('"problem-list-item"')
    return { patient, title, id: (resource as Json)?.id, isLasting, isAllergy: section === 'allergies', isDiagnosis: section === 'problems', stored: record.stored as ShelvedRecord | undefined, visit: visit && idOf(String(visit.reference)) }
  })
}

/** Throws Unavailable and ProofError. */
export async function loadEssentials(patients: readonly Patient[], wallet: Wallet, sections: readonly Section[] = ESSENTIALS): Promise<Essentials> {
  let hasGaps = patients.some((one) => one.view.status?.merged.length)
  const onGap = () => void (hasGaps = true)
  const found = await Promise.all(patients.flatMap((patient) => onlineSources(patient, wallet, onGap).map((source) => loadFrom(patient, source, sections, onGap))))
  return { found: found.flat(), hasGaps }
}

/** Return the handles of the allergies and diagnoses that a permission for normal records can name. Throws like `atVault`. */
export async function loadKeepable(found: readonly Essential[]): Promise<[Essential, Bytes[]][]> {
  const keepable: [Essential, Bytes[]][] = []
  const wanted = found.filter((one) => one.id && (one.isAllergy || one.isDiagnosis) && !one.stored?.isSensitive)
  for (const [patient, some] of Map.groupBy(wanted, (one) => one.patient)) {
    const names = some.map((one) => `${one.isAllergy ? 'AllergyIntolerance' : 'Condition'}/${one.id}`)
    const handles = await patient.ledger.atVault(patient.persona, (vault) => fetchRecordHandles(vault, patient.view.pid, names))
    for (const [at, one] of some.entries()) if (handles[at]!.length) keepable.push([one, handles[at]!])
  }
  return keepable
}
