/**
 * Turn a record into what its row says: what it is, whether it still applies, and the details that matter clinically.
 *
 * A record whose shape cannot be read stays in sight and is labelled. So is one that has more than its row shows.
 */

import type { FhirResource } from 'fhir/r4'
import { type AlertKind, alertKindOf, describeConsent, describeDeviceUse } from './alerts'
import { describeAllergy } from './allergies'
import { type DrugIdentity, drugName } from './drugs'
import { factsOf, hasMore, namesOf, qualifiersOf, valuesAt } from './facts'
import { conceptText, joinTexts, spanOf } from './fhir'
import { type Measurement, measurementOf } from './measurements'
import { describeMedicine } from './medicines'
import { withAuthorship } from './patient-notes'
import { RecordIndex } from './references'
import { type Section } from './sections'
import { type Source, type SourceRecord } from './source'
import { statusOf } from './status'
import { isAboutAnother, otherSubjectOf } from './subjects'
import { clinicalWords } from './words'

export interface Badge { text: string; tone: '' | 'warning' | 'danger' | 'success' }
/** `resource` is null for a file, such as a PDF. */
export interface Loaded { record: SourceRecord; source: Source; section: Section; resource: FhirResource | null }
export interface Description {
  title: string
  detail: string
  badges: Badge[]
  measurement?: Measurement
  /** Whether an AllergyIntolerance says that no allergy is known. */
  isNegation?: boolean
  drug?: DrugIdentity
  /** The Medication or Device that the record refers to. */
  product?: FhirResource
}
export interface Entry extends Loaded, Description {
  /** The clinical date as recorded, or empty. */
  date: string
  /** For sorting. -Infinity if undated. */
  timeMs: number
  isCurrent: boolean
  alert?: AlertKind
  /** The report or document that contains this record. */
  container?: Entry
}

const DATES = `effectiveDateTime effectiveInstant effectivePeriod.start effectivePeriod.end onsetDateTime onsetPeriod.start occurrenceDateTime
  performedDateTime performedPeriod.start timingDateTime timingPeriod.start authoredOn whenHandedOver whenPrepared period.start period.end started start date dateTime
  recordedDate recordedOn dateAsserted issued created authored sent content.attachment.creation`.split(/\s+/)
const told = clinicalWords
const warning = (text: string): Badge => ({ text, tone: 'warning' })

export function resourceOf({ mediaType, data }: SourceRecord): FhirResource | null {
  try {
    const parsed = mediaType === 'application/fhir+json' ? JSON.parse(new TextDecoder().decode(data)) : null
    return parsed?.resourceType ? parsed : null
  } catch {
    return null // It is then listed as a file.
  }
}

/** Return the id in a reference such as `Medication/7/_history/2` or `urn:uuid:7`. Only `RecordIndex` knows whose id it is. */
export const idOf = (reference: string): string => reference.replace(/\/_history\/.*/, '').split(/[/:#]/).at(-1)!

function describe(resource: FhirResource, loaded: Loaded, index: RecordIndex<Loaded>): Description {
  switch (resource.resourceType) {
    case 'AllergyIntolerance':
      return describeAllergy(resource)
    case 'Medication':
      return { title: drugName(resource), detail: '', badges: [] }
    case 'MedicationRequest':
    case 'MedicationStatement':
    case 'MedicationAdministration':
    case 'MedicationDispense':
      return describeMedicine(resource, index.resolve('Medication', resource.medicationReference, loaded))
    case 'DeviceUseStatement':
      return describeDeviceUse(resource, index.resolve('Device', resource.device, loaded))
    case 'Consent':
      return describeConsent(resource)
    case 'Observation': {
      const measurement = measurementOf(resource)
      return { title: conceptText(resource.code), detail: measurement.value || told.noValue, badges: measurement.flags, measurement }
    }
    default: {
      const [title = '', ...others] = namesOf(resource)
      return { title, detail: others.join('\n'), badges: [] }
    }
  }
}

function dateOf({ resource, record }: Loaded): string {
  if (!resource) return record.stored ? String(record.stored.month).replace(/\d\d$/, '-$&') : ''
  for (const path of DATES) for (const date of valuesAt(resource, path)) if (typeof date === 'string') return date
  return ''
}

function complete(plain: Entry, resource: FhirResource, index: RecordIndex<Loaded>): Entry {
  const [content, { isCurrent, badges }] = [describe(resource, plain, index), statusOf(resource)]
  // A refuted allergy must not look dangerous, whatever risk was once recorded.
  const labels = content.badges.map((one): Badge => (isCurrent ? one : { ...one, tone: '' }))
  const described = withAuthorship({ ...content, badges: labels }, resource)
  const [title, other, facts] = [described.title || plain.title, otherSubjectOf(resource), factsOf(resource, plain.date)]
  const parts = described.product ? [resource, described.product] : [resource]
  if (isAboutAnother(resource)) badges.unshift(warning(told.notThePatient))
  if (parts.some((one) => one.implicitRules || JSON.stringify(one).includes('"modifierExtension":'))) badges.push(warning(told.modified))
  badges.push(...qualifiersOf(parts).map(warning), ...described.badges)
  if (hasMore(resource, plain.date, described.product)) badges.push({ text: told.more, tone: '' })
  return {
    ...plain, ...described, isCurrent, badges,
    title: other ? told.about(title, other) : title,
    detail: joinTexts([described.detail, facts], '\n'),
    measurement: described.measurement && { ...described.measurement, facts },
    alert: alertKindOf(resource),
  }
}

/** `index` has the records of the same source, to which this one may refer. */
export function entryOf(loaded: Loaded, index = new RecordIndex<Loaded>()): Entry {
  const { resource, record, source, section } = loaded
  const date = dateOf(loaded)
  const title = resource ? String(resource.resourceType).replace(/\B[A-Z]/g, (capital) => ' ' + capital.toLowerCase()) : `${told.document} (${record.mediaType.split('/')[1]?.toUpperCase()})`
  const plain: Entry = { resource, record, source, section, date, timeMs: spanOf(date)?.[0] ?? -Infinity, title, detail: '', badges: [], isCurrent: true }
  try {
    return resource ? complete(plain, resource, index) : plain
  } catch {
    const isAlert = ['Flag', 'Consent', 'Device', 'DeviceUseStatement'].includes(resource!.resourceType)
    return { ...plain, badges: [warning(told.unreadable)], alert: isAlert ? 'flag' : undefined }
  }
}

/** Describe records of one source, which may refer to each other. */
export function entriesOf(loaded: readonly Loaded[]): Entry[] {
  const index = new RecordIndex(loaded)
  return loaded.map((one) => entryOf(one, index))
}

export const newestFirst = (a: Entry, b: Entry): number => (a.timeMs === b.timeMs ? 0 : b.timeMs - a.timeMs)
export const isDangerous = (entry: Entry): boolean => entry.badges.some((one) => one.tone === 'danger')
/** "No known allergy" comes last. */
export const dangerousFirst = (a: Entry, b: Entry): number => +isDangerous(b) - +isDangerous(a) || Number(a.isNegation === true) - Number(b.isNegation === true)
