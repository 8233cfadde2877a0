/**
 * Show the elements that many types of record share, and notice those that no row shows.
 *
 * An element is administrative, or shown, or makes its row say that the record has more. So an element that nobody has
 * thought of is never dropped in silence.
 */

import type { CodeableConcept, Coding, FhirResource, Patient, Period, Quantity, Range, Ratio, Reference } from 'fhir/r4'
import {
  conceptText,
  dateText,
  identityOf,
  joinTexts,
  listOf,
  momentText,
  periodText,
  quantityText,
  rangeText,
  ratioText,
} from './fhir'
import { FOCUS_CODE } from './subjects'
import { clinicalWords } from './words'

type Datum = CodeableConcept & Coding & Reference & Quantity & Range & Ratio & Period
type Label = keyof typeof clinicalWords.facts | ''

export const EXPOSURE_RISK = 'http://hl7.org/fhir/StructureDefinition/allergyintolerance-substanceExposureRisk'
const told = clinicalWords
const split = (names: string) => names.trim().split(/\s+/)
const below = (parent: string, names: string) => split(names).map((name) => `${parent}.${name}`)

/** The elements that any row shows after its details, by label. */
const FACTS: [Label, string][] = [
  ['', 'severity conclusion conclusionCode author'],
  ['stage', 'stage.summary stage.type'],
  ['site', 'bodySite'],
  ['method', 'method'],
  ['specimen', 'specimen'],
  ['onset', 'onsetDateTime onsetAge onsetRange onsetString onsetPeriod.start onsetPeriod.end'],
  ['last', 'lastOccurrence'],
  ['end', 'abatementDateTime abatementAge abatementRange abatementString abatementPeriod'],
  ['end', 'effectivePeriod.end performedPeriod.end timingPeriod.end period.end'],
  ['stated', 'dateAsserted'],
  ['reason', 'reasonCode reasonReference'],
  ['statusReason', 'statusReason'],
  ['outcome', 'outcome complication'],
  ['quantity', 'quantity dispenseRequest.quantity'],
  ['supply', 'daysSupply dispenseRequest.expectedSupplyDuration'],
  ['repeats', 'dispenseRequest.numberOfRepeatsAllowed'],
  ['valid', 'dispenseRequest.validityPeriod'],
  ['', 'note'],
]
const FACT_PATHS = FACTS.flatMap(([label, paths]) => split(paths).map((path) => [label, path] as const))
const NAMES = split('title description content.attachment.title code vaccineCode type relationship deviceName.name')

/** Who wrote a record, when it was filed, and what it belongs to. None of these changes what it says. */
export const ADMINISTRATIVE = new Set(
  split(`resourceType id meta language contained identifier masterIdentifier groupIdentifier subject patient encounter
    context category scope class recorder asserter requester performer performerType informationSource participant custodian
    organization serviceProvider location owner insurance basedOn partOf instantiatesCanonical instantiatesUri
    recordedDate recordedOn recorded issued created authoredOn primarySource reportedBoolean reportedReference intent`),
)
const DOSAGE = [
  ...split(`sequence text additionalInstruction patientInstruction asNeededBoolean asNeededCodeableConcept site route
    method dose rateRatio rateQuantity maxDosePerPeriod maxDosePerAdministration maxDosePerLifetime timing.event timing.code`),
  ...below('doseAndRate', 'type doseQuantity doseRange rateQuantity rateRange rateRatio'),
  ...below('timing.repeat', 'boundsDuration boundsRange boundsPeriod count countMax duration durationMax durationUnit'),
  ...below('timing.repeat', 'frequency frequencyMax period periodMax periodUnit dayOfWeek timeOfDay when offset'),
].join(' ')
const MEDICINE = [
  ...split('medicationCodeableConcept medicationReference'),
  ...below('dosage', DOSAGE),
  ...below('dosageInstruction', DOSAGE),
]
const VALUES = `code valueQuantity valueCodeableConcept valueString valueBoolean valueInteger valueRange valueRatio valueTime
  valueDateTime valuePeriod dataAbsentReason interpretation ${below('referenceRange', 'low high type appliesTo age text').join(' ')}`
/** Beside "Do not resuscitate", a bare "permit" or "deny" could be read either way, so a provision's type is left out. */
const PROVISION = 'code action period'
/** The elements that `entries.ts` shows for each type. The content of a letter is what its row opens. */
const DESCRIBED: Record<string, string[]> = {
  AllergyIntolerance: [
    ...split('code type criticality'),
    ...below('reaction', 'substance manifestation description onset severity exposureRoute note'),
  ],
  Medication: [...split('code form'), ...below('ingredient', 'itemCodeableConcept itemReference isActive strength')],
  MedicationRequest: MEDICINE,
  MedicationStatement: MEDICINE,
  MedicationAdministration: MEDICINE,
  MedicationDispense: MEDICINE,
  Observation: [...split(VALUES), 'focus', ...below('component', VALUES)],
  DeviceUseStatement: ['device'],
  Consent: ['policyRule', ...below('provision', PROVISION), ...below('provision.provision', PROVISION)],
  FamilyMemberHistory: [...NAMES, 'name', 'condition.code'],
}
const OPENED = new Set(['content', 'presentedForm', 'section'])
const STATUSES = split('status clinicalStatus verificationStatus docStatus lifecycleStatus doNotPerform')

const isObject = (value: unknown): value is Record<string, unknown> => typeof value === 'object' && value !== null

/** Return the values at a dotted path, descending into lists. */
export function valuesAt(element: unknown, path: string): unknown[] {
  const step = (values: unknown[], name: string) => values.flatMap((one) => (isObject(one) ? listOf(one[name]) : []))
  const names = path.split('.')
  return isObject(element) && names[0]! in element ? names.reduce(step, [element]) : []
}

/** Put a value of any simple FHIR data type into words. Empty if it has none. `name` is its element's. */
export function dataText(value: unknown, name: string): string {
  if (typeof value === 'boolean') return value ? told.yes : told.no
  if (!isObject(value)) {
    const text = String(value ?? '')
    if (name.endsWith('String') || !/^\d{4}-\d\d(-\d\d(T.*)?)?$/.test(text)) return text
    return name.startsWith('value') || name === 'effectivePeriod.end' ? momentText(text) : dateText(text)
  }
  const datum = value as Datum
  const texts = [quantityText(datum), rangeText(datum), ratioText(datum, ':'), periodText(datum), conceptText(datum)]
  return texts.find(Boolean) ?? (datum.unit || typeof datum.code !== 'string' ? '' : conceptText({ coding: [datum] }))
}

/** Put the modifier extensions at any depth into words. One of them turns a Dutch prescription into an order to stop. */
export function qualifiersOf(element: unknown): string[] {
  if (!isObject(element)) return []
  const own = listOf(element.modifierExtension)
    .filter(isObject)
    .flatMap((one) => {
      const name = Object.keys(one).find((key) => key.startsWith('value'))
      const value = name && dataText(one[name], name)
      return value ? `${String(one.url).replace(/.*\/(ext-)?/, '')}: ${value}` : []
    })
  return [...own, ...Object.values(element).flatMap(qualifiersOf)]
}

const textsAt = (resource: FhirResource, path: string) => valuesAt(resource, path).map((one) => dataText(one, path))

/** Return everything that names a record of a type that has no description of its own. The first is its title. */
export function namesOf(resource: FhirResource): string[] {
  const own = NAMES.map((path) => joinTexts(textsAt(resource, path)))
  const [name] = valuesAt(resource, 'name')
  const person = isObject(name) ? identityOf(resource as Patient).name : String(name ?? '')
  const conditions = resource.resourceType === 'FamilyMemberHistory' ? textsAt(resource, 'condition.code') : []
  const category = own.some(Boolean) ? '' : joinTexts(textsAt(resource, 'category'))
  return [...new Set([...own, category, person, ...conditions])].filter(Boolean)
}

/** Return the lines that follow a row's details. `date` is the one that the row has already. */
export function factsOf(resource: FhirResource, date: string): string {
  const lines = FACT_PATHS.map(([label, path]) => {
    const isKnown = (one: unknown) =>
      one === date || (typeof one === 'string' && dataText(one, path) === dateText(date))
    const values = valuesAt(resource, path).filter((one) => !isKnown(one))
    const text = joinTexts(
      values.map((one) => dataText(one, path)),
      label ? ', ' : '\n',
    )
    return text && label ? `${told.facts[label]}: ${text}` : text
  })
  return joinTexts(lines, '\n')
}

/** A reference without a display has nothing to read, here or among all recorded fields. */
const isPointer = (value: unknown) =>
  isObject(value) &&
  ('reference' in value || 'identifier' in value) &&
  Object.keys(value).every((name) => ['reference', 'type', 'identifier'].includes(name))

/** Translations, and the extensions of single codes, add nothing to a concept's name. */
function hasExtension(value: unknown): boolean {
  if (!isObject(value)) return false
  const isInner = (name: string) => name !== 'coding' && !name.startsWith('_')
  return 'extension' in value || Object.entries(value).some(([name, one]) => isInner(name) && hasExtension(one))
}

function hasUnshown(resource: FhirResource, shown: ReadonlySet<string>, date: string): boolean {
  const isUnshown = (value: unknown, path: string): boolean => {
    if (Array.isArray(value)) return value.some((one) => isUnshown(one, path))
    if (ADMINISTRATIVE.has(path) || OPENED.has(path) || path.endsWith('.id') || value === date) return false
    if (path === 'result' || path === 'hasMember') return true
    if (isPointer(value) && !path.includes('provision') && !path.includes('ingredient')) return false
    if (shown.has(path)) return !dataText(value, path) || hasExtension(value)
    if (!isObject(value)) return true
    if (path === 'text') return value.status === 'additional' || value.status === 'extensions'
    if (path === 'extension') return value.url !== EXPOSURE_RISK && value.url !== FOCUS_CODE
    return Object.entries(value).some(([name, one]) => isUnshown(one, path ? `${path}.${name}` : name))
  }
  return isUnshown(resource, '')
}

const OTHER = [...NAMES, 'name', 'deviceName.type']
const COMMON = [...STATUSES, ...FACT_PATHS.map(([, path]) => path)]
const SHOWN = new Map(Object.entries(DESCRIBED).map(([type, paths]) => [type, new Set([...COMMON, ...paths])]))
const SHOWN_OTHERWISE = new Set([...COMMON, ...OTHER])

/** Return whether a record, or the product that it refers to, has an element that its row does not show. */
export function hasMore(resource: FhirResource, date: string, product?: FhirResource): boolean {
  if (hasUnshown(resource, SHOWN.get(resource.resourceType) ?? SHOWN_OTHERWISE, date)) return true
  if (!product) return false
  const isActive = valuesAt(product, 'status').every((one) => one === 'active')
  return !isActive || hasUnshown(product, new Set(['status', ...(DESCRIBED[product.resourceType] ?? OTHER)]), '')
}
