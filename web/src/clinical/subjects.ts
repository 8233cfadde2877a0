/** Find out whether a record in the patient's chart is about somebody else. As in p2pledger/health/fhir/clinical/results.py. */

import type { FhirResource, Reference } from 'fhir/r4'
import { conceptText, joinTexts, listOf } from './fhir'

export const FOCUS_CODE = 'http://hl7.org/fhir/StructureDefinition/observation-focusCode'
const NOT_A_PATIENT = /(^|\/)(Group|Device|Location|RelatedPerson|Practitioner)(\/|$)/
const OWN_CARE = /(^|\/)(AllergyIntolerance|Condition|Encounter|Medication[A-Za-z]*|Procedure)(\/|$)/

const lastPart = (address: string) => address.replace(/\/_history\/.*/, '').replace(/^urn:uuid:|.*\//, '')

/** Return whom or what a record is about if that is not the patient, such as a fetus or a donor. */
export function otherSubjectOf(resource: FhirResource): string {
  const subjects = 'subject' in resource ? listOf<Reference>(resource.subject as Reference) : []
  const own = subjects[0]?.reference
  const isPatient = ({ reference = '' }: Reference) =>
    own !== undefined && /(^|\/)Patient\/|^urn:/.test(reference) && lastPart(reference) === lastPart(own)
  const observation = resource.resourceType === 'Observation' ? resource : undefined
  const others = [
    ...listOf(observation?.focus).filter((one) => !isPatient(one)),
    ...subjects.filter((one) => [one.reference, one.type].some((name) => NOT_A_PATIENT.test(name ?? ''))),
  ]
  const coded = listOf(observation?.extension).filter((one) => one.url === FOCUS_CODE)
  return joinTexts([
    ...others.map((one) => one.display || one.reference || one.type || one.identifier?.value || '?'),
    ...coded.map((one) => conceptText(one.valueCodeableConcept) || '?'),
  ])
}

/** Return whether `otherSubjectOf` names more than a part of the patient's own care, such as her tumour. */
export function isAboutAnother(resource: FhirResource): boolean {
  if (resource.resourceType !== 'Observation') return otherSubjectOf(resource) !== ''
  const isOwn = ({ reference, type }: Reference) => [reference, type].some((name) => OWN_CARE.test(name ?? ''))
  return otherSubjectOf({ ...resource, focus: listOf(resource.focus).filter((one) => !isOwn(one)) }) !== ''
}
