/**
 * Decide whether a record still applies. As in p2pledger/health/fhir/clinical/status.py.
 *
 * Only a known status ends a record. With a missing or unknown one, it stays in sight and is labelled.
 */

import type { CodeableConcept, FhirResource } from 'fhir/r4'
import { isIn } from './codes'
import { type Order, courseEndOf } from './courses'
import type { Badge } from './entries'
import { valuesAt } from './facts'
import { codesOf, conceptText, dateText, spanOf, termOf } from './fhir'
import { clinicalWords } from './words'

const ELEMENTS = ['verificationStatus', 'clinicalStatus', 'docStatus', 'status', 'lifecycleStatus']
const ORDINARY = ['active', 'confirmed', 'final', 'current', 'finished', 'available', 'completed']
const told = clinicalWords

const warning = (text: string): Badge => ({ text, tone: 'warning' })
const labelOf = (code: string) => warning(termOf(told.statuses, code))

export const isOrder = (resource: FhirResource | null): resource is Order =>
  resource?.resourceType === 'MedicationRequest' || resource?.resourceType === 'MedicationStatement'

function statusesOf(resource: FhirResource): string[] {
  const isKnown = (code: string) => ORDINARY.includes(code) || Object.hasOwn(told.statuses, code)
  const codeOf = (status: string | CodeableConcept) =>
    typeof status === 'string' ? status : (codesOf(status).find(isKnown) ?? conceptText(status))
  const found = ELEMENTS.flatMap((name) => valuesAt(resource, name)) as (string | CodeableConcept)[]
  return found.map(codeOf).filter(Boolean)
}

/** Return the status that ends a record. A prescription can be "completed" while the patient is still taking it. */
function endOf(resource: FhirResource, codes: readonly string[]): string | undefined {
  const isRunning = () => isOrder(resource) && (courseEndOf(resource)?.endMs ?? 0) > Date.now()
  const isUsedUp = (code: string) =>
    code === 'completed' && isIn('endedWhenCompleted', resource.resourceType) && !isRunning()
  const hasAbated = !('clinicalStatus' in resource) && Object.keys(resource).some((one) => one.startsWith('abatement'))
  return (
    codes.find((one) => isIn('invalid', one)) ??
    codes.find((one) => isIn('ended', one) || isUsedUp(one)) ??
    (hasAbated ? 'resolved' : undefined)
  )
}

/** Label what is current by its status, but not by its dates. */
function timeLabels(resource: FhirResource, codes: readonly string[]): Badge[] {
  if (!isOrder(resource)) {
    const path = { Flag: 'period.end', Consent: 'provision.period.end' }[resource.resourceType as string]
    const [end] = path ? valuesAt(resource, path) : []
    return typeof end === 'string' && spanOf(end)![1] <= Date.now() ? [warning(told.expired(dateText(end)))] : []
  }
  if (!codes.length) return [labelOf('unknown')]
  const end = courseEndOf(resource)
  if (!end) return []
  const day = dateText(new Date(end.endMs - 1).toISOString().slice(0, 10))
  if (codes.includes('completed')) return [warning(told.stillRunning(day))]
  if (end.basis === 'some steps' || end.endMs > Date.now()) return []
  return [warning(end.basis === 'course' ? told.courseOver(day) : told.supplyOver(day))]
}

/** Return whether a resource still applies, and the labels that say why not, or that it is uncertain. */
export function statusOf(resource: FhirResource): { isCurrent: boolean; badges: Badge[] } {
  const codes = statusesOf(resource)
  const end = endOf(resource, codes)
  const badges = end
    ? [labelOf(end)]
    : [...codes.filter((one) => !ORDINARY.includes(one)).map(labelOf), ...timeLabels(resource, codes)]
  if ('doNotPerform' in resource && resource.doNotPerform) {
    badges.push({ text: told.doNotGive, tone: end ? '' : 'danger' })
  }
  return { isCurrent: !end, badges }
}
