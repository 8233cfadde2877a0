/** A record for people: its title, and its fields without ids and code systems. The saved file has everything. */

import { type OwnRecord } from '../core/records'
import { words } from '../words'

const { groups } = words.records
export type Kind = keyof typeof groups
/** Each class of p2pledger/fhir/compartments.py lies in one kind, so that a permission can name kinds. */
const TYPES: Record<Exclude<Kind, 'other'>, string[]> = {
  allergies: ['AllergyIntolerance'],
  conditions: ['Condition', 'FamilyMemberHistory'],
  medicines: ['Medication', 'MedicationRequest', 'MedicationStatement', 'MedicationAdministration', 'MedicationDispense'],
  results: ['Observation', 'DiagnosticReport', 'ImagingStudy'],
  vaccinations: ['Immunization'],
  visits: ['Encounter', 'EpisodeOfCare', 'Procedure', 'ServiceRequest'],
}
const kindOf = (type: string): Kind => (Object.entries(TYPES).find(([, types]) => types.includes(type))?.[0] as Kind) ?? 'other'

const TECHNICAL = new Set(['resourceType', 'id', 'meta', 'system', 'reference', 'identifier', 'div', 'data'])

/** One line per field, nested ones indented. A coded concept is its words. */
function outline(name: string, value: any, indent: string): string {
  if (Array.isArray(value)) return value.map((item) => outline(name, item, indent)).join('')
  const label = indent + name.replace(/[A-Z]/g, (capital) => ' ' + capital.toLowerCase())
  if (value?.coding) return `${label}: ${value.text ?? value.coding[0].display ?? value.coding[0].code}\n`
  if (value === null || typeof value !== 'object') return `${label}: ${value}\n`
  const inner = fields(value, indent + '   ')
  return inner && `${label}\n${inner}`
}

const fields = (of: object, indent: string): string => Object.entries(of).map(([name, value]) => (TECHNICAL.has(name) ? '' : outline(name, value, indent))).join('')

export interface Titled extends OwnRecord { kind: Kind; group: string; title: string; text: string }

export function titled<R extends OwnRecord>(record: R): R & Titled {
  const text = /json$|^text/.test(record.mediaType) ? new TextDecoder().decode(record.data) : ''
  try {
    const resource = JSON.parse(text)
    const { resourceType, code, medicationCodeableConcept, vaccineCode, type } = resource
    const concept = code ?? medicationCodeableConcept ?? vaccineCode ?? type?.[0]
    const title = `${concept?.text ?? concept?.coding?.[0]?.display ?? resourceType ?? record.mediaType}`
    const kind = record.mediaType === 'application/fhir+json' ? kindOf(resourceType) : 'other'
    return { ...record, text: resourceType ? fields(resource, '') : text, title, kind, group: groups[kind] }
  } catch {
    return { ...record, text, title: record.mediaType, kind: 'other', group: groups.other }
  }
}
