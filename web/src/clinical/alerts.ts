/**
 * Recognise the records that must be known before any treatment: alerts, directives, implants and pregnancy.
 * As in p2pledger/health/fhir/clinical/alerts.py.
 */

import type {
  CodeableConcept,
  Condition,
  Consent,
  ConsentProvision,
  Device,
  DeviceUseStatement,
  FhirResource,
  Observation,
} from 'fhir/r4'
import { DAY_MS } from '../words'
import { LOINC, SNOMED, hasCode, hasIcdCode, matches, without } from './codes'
import type { Description, Entry } from './entries'
import { namesOf, valuesAt } from './facts'
import { type Some, codesOf, conceptText, joinTexts, listOf, periodText, spanOf, termOf } from './fhir'
import { latestOf, seriesOf } from './series'
import { isAboutAnother } from './subjects'
import { clinicalWords } from './words'

/** In the order in which they are listed. */
const KINDS = ['directive', 'refusal', 'flag', 'pregnancy', 'implant'] as const
export type AlertKind = (typeof KINDS)[number]
export interface Alerts {
  current: Entry[]
  ended: Entry[]
  /** What the banner says. A negative pregnancy test, for example, is current but no warning. */
  warnings: string[]
}

const told = clinicalWords
const NAMED_TYPES = ['Flag', 'ServiceRequest', 'MedicationRequest', 'DocumentReference', 'Condition', 'Observation']
/** A pregnancy is over this long after any record of it, or after the expected delivery. */
const [PREGNANCY_MS, OVERDUE_MS] = [305 * DAY_MS, 30 * DAY_MS]

const provisionsOf = ({ provision }: Consent | ConsentProvision): ConsentProvision[] =>
  listOf(provision).flatMap((one) => [one, ...provisionsOf(one)])

function namesDirective(concepts: Some<CodeableConcept>): boolean {
  const isCoded = hasCode(concepts, 'directiveLoinc', LOINC) || hasCode(concepts, 'directiveSnomed', SNOMED)
  return isCoded || hasIcdCode(concepts, 'directiveIcd') || matches('directiveText', conceptText(concepts))
}

/** Return whether a Consent is an advance directive or refuses a treatment, rather than being about privacy. */
function isDirective(consent: Consent): boolean {
  const { scope, category } = consent
  if (codesOf(scope).includes('patient-privacy')) return false
  const isRefusal = codesOf(scope).includes('treatment') && provisionsOf(consent).some((one) => one.type === 'deny')
  return isRefusal || [scope, category].some((one) => hasCode(one, 'directiveConsent')) || namesDirective(category)
}

function isAboutPregnancy({ code, valueCodeableConcept }: Observation): boolean {
  if (matches('pregnancyStatusText', conceptText(code))) return true
  const tables = ['pregnancyStatusLoinc', 'pregnancyTestLoinc', 'deliveryDateLoinc'] as const
  const isNamed = [code, valueCodeableConcept].some((one) => hasCode(one, 'pregnantSnomed', SNOMED))
  return isNamed || tables.some((table) => hasCode(code, table, LOINC))
}

function conditionKindOf({ code }: Condition): AlertKind | undefined {
  const isCoded = (name: 'pregnant' | 'implant' | 'warning') =>
    hasCode(code, `${name}Snomed`, SNOMED) || hasIcdCode(code, `${name}Icd`)
  const name = without('deniedText', conceptText(code))
  if (isCoded('pregnant') || matches('pregnantText', without('pastText', name))) return 'pregnancy'
  if (isCoded('implant') || matches('implantText', name)) return 'implant'
  return isCoded('warning') || matches('warningText', name) ? 'flag' : undefined
}

/** Return the kind of alert that a record is, whether or not it is current. */
export function alertKindOf(resource: FhirResource): AlertKind | undefined {
  const type = resource.resourceType
  if (isAboutAnother(resource)) return undefined
  if (type === 'Consent') return isDirective(resource) ? 'directive' : undefined
  if (type === 'DeviceUseStatement') return 'implant'
  // A blood tube, or the software that wrote a document, is nobody's device.
  if (type === 'Device')
    return resource.patient || matches('implantText', namesOf(resource).join()) ? 'implant' : undefined
  if (!NAMED_TYPES.includes(type)) return undefined
  const names = ['code', 'type', 'category'].flatMap((path) => valuesAt(resource, path)) as CodeableConcept[]
  if (names.some(namesDirective)) return 'directive'
  if (type === 'Flag') return 'flag'
  if ('doNotPerform' in resource && resource.doNotPerform === true) return 'refusal'
  if (type === 'Observation') return isAboutPregnancy(resource) ? 'pregnancy' : undefined
  return type === 'Condition' ? conditionKindOf(resource) : undefined
}

export function describeConsent(consent: Consent): Description {
  const provisions = provisionsOf(consent)
  const rules = provisions.map(({ type, code, action }) => {
    const what = conceptText([...listOf(code), ...listOf(action)])
    return what && joinTexts([type && termOf(told.provisions, type), what], ': ')
  })
  const periods = provisions.map(({ period }) => periodText(period))
  return {
    title: joinTexts([conceptText(consent.category) || conceptText(consent.scope), ...rules], '. '),
    detail: joinTexts([conceptText(consent.policyRule), ...periods], '\n'),
    badges: [],
  }
}

export function describeDeviceUse(use: DeviceUseStatement, device: Device | undefined): Description {
  const [title = told.unnamedDevice, ...others] = new Set([
    ...(device ? namesOf(device) : []),
    ...listOf(use.device?.display),
  ])
  return { title, detail: others.join('\n'), badges: [], product: device }
}

/** Return whether a record about pregnancy says that the patient is pregnant, or may be. */
function isPositive({ resource, measurement }: Entry): boolean {
  if (resource?.resourceType !== 'Observation') return true
  const { code, valueCodeableConcept: value, interpretation } = resource
  const text = conceptText(value) || (resource.valueString ?? '')
  if (hasCode(code, 'pregnancyTestLoinc', LOINC)) {
    const isCoded = [value, interpretation].some((one) => hasCode(one, 'positive'))
    return isCoded || resource.valueBoolean === true || matches('positiveText', text)
  }
  if (resource.valueBoolean === false || hasCode(value, 'notPregnant') || matches('notPregnantText', text)) return false
  return measurement?.kind !== 'none' || hasCode(code, 'pregnantSnomed', SNOMED)
}

function isLongAgo({ resource, date }: Entry): boolean {
  const isDelivery = resource?.resourceType === 'Observation' && hasCode(resource.code, 'deliveryDateLoinc', LOINC)
  const dueMs = isDelivery ? spanOf(resource.valueDateTime)?.[1] : undefined
  return (dueMs === undefined ? (spanOf(date)?.[1] ?? Infinity) + PREGNANCY_MS : dueMs + OVERDUE_MS) < Date.now()
}

function warningOf({ title, measurement, badges }: Entry): string {
  const labels = joinTexts(badges.filter((one) => one.tone).map((one) => one.text))
  return joinTexts([joinTexts([title, measurement?.value], ': '), labels && `(${labels})`], ' ')
}

/** Find the alerts among the entries of all sections. Of repeated observations, only the latest counts. */
export function alertsOf(entries: readonly Entry[]): Alerts {
  const used = new Set(entries.filter((one) => one.alert && one.isCurrent).map((one) => one.product))
  const found = entries.filter((one) => one.alert && !used.has(one.resource!))
  // "Not pregnant" under a local code is no alert itself, but it ends an earlier "Pregnant" under that code.
  const tests = new Set(found.flatMap((one) => one.measurement?.test ?? []))
  const repeated = entries.filter((one) => one.measurement && tests.has(one.measurement.test))
  const latest = new Set<Entry>(seriesOf(repeated).flatMap((series) => latestOf(series).values))
  const standing = found.filter((one) => one.isCurrent && (!one.measurement || latest.has(one)))
  const past = standing.filter((one) => one.alert === 'pregnancy' && isLongAgo(one))
  const current = standing.filter((one) => !past.includes(one))
  const isImplanted = ({ title, detail }: Entry) => matches('implantText', `${title} ${detail}`)
  current.sort((a, b) => KINDS.indexOf(a.alert!) - KINDS.indexOf(b.alert!) || +isImplanted(b) - +isImplanted(a))
  const labelled = (one: Entry): Entry => ({ ...one, badges: [{ text: told.longAgo, tone: '' }, ...one.badges] })
  return {
    current,
    ended: [...past.filter(isPositive).map(labelled), ...found.filter((one) => !one.isCurrent)],
    warnings: [...new Set(current.filter((one) => one.alert !== 'pregnancy' || isPositive(one)).map(warningOf))],
  }
}
