/** The kinds of records that a patient can choose between in a permission. */

import { type OwnRecord } from '../core/records'
import { words } from '../words'

const { groups } = words.records
export type Kind = keyof typeof groups
/** Each class of p2pledger/health/fhir/compartments.py lies in one kind, so that a permission can name kinds. */
const TYPES: Record<Exclude<Kind, 'other'>, string[]> = {
  personal: ['Patient', 'RelatedPerson'],
  allergies: ['AllergyIntolerance'],
  conditions: ['Condition', 'FamilyMemberHistory'],
  medicines: ['Medication', 'MedicationRequest', 'MedicationStatement', 'MedicationAdministration', 'MedicationDispense'],
  results: ['Observation', 'DiagnosticReport', 'ImagingStudy'],
  vaccinations: ['Immunization'],
  visits: ['Encounter', 'EpisodeOfCare', 'Procedure', 'ServiceRequest'],
}

export function kindOf({ mediaType, data }: OwnRecord): Kind {
  try {
    const type = mediaType === 'application/fhir+json' && JSON.parse(new TextDecoder().decode(data)).resourceType
    return (Object.entries(TYPES).find(([, types]) => types.includes(type))?.[0] as Kind) ?? 'other'
  } catch {
    return 'other'
  }
}
