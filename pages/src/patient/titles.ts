/** What a record is called in a list. It interprets nothing: the record itself is shown as it was written. */

import { type OwnRecord } from '../core/records'
import { words } from '../words'

const { groups } = words.records
const GROUPS = new Map(Object.entries({
  AllergyIntolerance: groups.allergies, Condition: groups.conditions, MedicationRequest: groups.medicines, MedicationStatement: groups.medicines,
  MedicationAdministration: groups.medicines, MedicationDispense: groups.medicines, Observation: groups.results, DiagnosticReport: groups.results,
  Immunization: groups.vaccinations, Encounter: groups.visits, Procedure: groups.visits,
}))

export interface Titled extends OwnRecord { group: string; title: string; text: string }

export function titled(record: OwnRecord): Titled {
  const text = /json$|^text/.test(record.mediaType) ? new TextDecoder().decode(record.data) : ''
  try {
    const { resourceType, code, medicationCodeableConcept, vaccineCode, type } = JSON.parse(text)
    const concept = code ?? medicationCodeableConcept ?? vaccineCode ?? type?.[0]
    const title = `${concept?.text ?? concept?.coding?.[0]?.display ?? resourceType ?? record.mediaType}`
    return { ...record, text, title, group: GROUPS.get(resourceType) ?? groups.other }
  } catch {
    return { ...record, text, title: record.mediaType, group: groups.other }
  }
}
