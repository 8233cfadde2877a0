/** A record for people: its title, and its fields without ids and code systems. The saved file has everything. */

import { type OwnRecord } from '../core/records'
import { words } from '../words'

const { groups } = words.records
const GROUPS = new Map(Object.entries({
  AllergyIntolerance: groups.allergies, Condition: groups.conditions, MedicationRequest: groups.medicines, MedicationStatement: groups.medicines,
  MedicationAdministration: groups.medicines, MedicationDispense: groups.medicines, Observation: groups.results, DiagnosticReport: groups.results,
  Immunization: groups.vaccinations, Encounter: groups.visits, Procedure: groups.visits,
}))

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

export interface Titled extends OwnRecord { group: string; title: string; text: string }

export function titled(record: OwnRecord): Titled {
  const text = /json$|^text/.test(record.mediaType) ? new TextDecoder().decode(record.data) : ''
  try {
    const resource = JSON.parse(text)
    const { resourceType, code, medicationCodeableConcept, vaccineCode, type } = resource
    const concept = code ?? medicationCodeableConcept ?? vaccineCode ?? type?.[0]
    const title = `${concept?.text ?? concept?.coding?.[0]?.display ?? resourceType ?? record.mediaType}`
    return { ...record, text: resourceType ? fields(resource, '') : text, title, group: GROUPS.get(resourceType) ?? groups.other }
  } catch {
    return { ...record, text, title: record.mediaType, group: groups.other }
  }
}
