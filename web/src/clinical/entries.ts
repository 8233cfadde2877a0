/**
 * Turn a record into what its row says: what it is, whether it still applies, and the details that matter clinically.
 *
 * An entry is folded away only if its status says that it has ended or is wrong. With a missing or unknown status, or a
 * shape that cannot be read, it stays in sight and is labelled.
 */

import { words } from '../words'
import { type Json, codesOf, conceptText, dateText, dosageText, identityOf, joinTexts, listOf, ratioText, termOf } from './fhir'
import { type Measurement, measurementOf } from './measurements'
import { type Section } from './sections'
import { type Source, type SourceRecord, isExternal } from './source'

export interface Badge { text: string; tone: '' | 'warning' | 'danger' | 'success' }
/** `resource` is null for a file, such as a PDF. */
export interface Loaded { record: SourceRecord; source: Source; section: Section; resource: Json }
interface Description { title: string; detail: string; badges: Badge[]; measurement?: Measurement; isNegation?: boolean }
export interface Entry extends Loaded, Description {
  /** The clinical date as recorded, or empty. */
  date: string
  /** For sorting. -Infinity if undated. */
  timeMs: number
  isCurrent: boolean
}
/** Find a Medication of the same source by a reference to it. */
export type FindDrug = (reference: string) => Json

const INVALID = ['entered-in-error', 'refuted', 'cancelled', 'not-done', 'not-taken', 'superseded', 'revoked', 'declined']
const ENDED = ['inactive', 'resolved', 'stopped']
const ORDINARY = ['active', 'confirmed', 'final', 'current', 'finished', 'available', 'completed']
/** SNOMED CT's codes for "no known allergy" and its kinds, and those of the International Patient Summary. */
const NEGATION = /^(716186003|409137002|429625007|428607008|716184000|428197003|160244002|no-known-.*|no-allergy-info)$/
const DATES = [
  'effectiveDateTime', 'effectiveInstant', 'effectivePeriod', 'onsetDateTime', 'onsetPeriod', 'occurrenceDateTime', 'performedDateTime', 'performedPeriod',
  'authoredOn', 'whenHandedOver', 'whenPrepared', 'period', 'started', 'start', 'date', 'recordedDate', 'dateAsserted', 'issued', 'created', 'authored', 'sent',
]
const DAY_MS = 86_400_000
const told = words.chart
const warning = (text: string): Badge => ({ text, tone: 'warning' })
const notesOf = (resource: Json) => listOf(resource.note).map((one) => one.text)

export function resourceOf({ mediaType, data }: SourceRecord): Json {
  try {
    const parsed = mediaType === 'application/fhir+json' ? JSON.parse(new TextDecoder().decode(data)) : null
    return parsed?.resourceType ? parsed : null
  } catch {
    return null // It is then listed as a file.
  }
}

/** Return the id in a reference such as `Medication/7/_history/2` or `urn:uuid:7`. */
export const idOf = (reference: string): string => reference.replace(/\/_history\/.*/, '').split(/[/:#]/).at(-1)!

function describeAllergy(allergy: Json): Description {
  const reactions = listOf(allergy.reaction)
  const severity = ['severe', 'moderate', 'mild'].find((level) => reactions.some((one) => one.severity === level))
  const isNegation = codesOf(allergy.code).some((code) => NEGATION.test(code))
  const badges: Badge[] = []
  if (allergy.criticality) badges.push({ text: termOf(told.risks, allergy.criticality), tone: allergy.criticality === 'high' ? 'danger' : '' })
  if (severity) badges.push({ text: termOf(told.risks, severity), tone: severity === 'severe' ? 'danger' : severity === 'moderate' ? 'warning' : '' })
  if (!badges.length && !isNegation) badges.push({ text: told.risks['unable-to-assess'], tone: '' })
  if (allergy.type === 'intolerance') badges.push({ text: told.intolerance, tone: '' })
  const reaction = joinTexts(reactions.map((one) => conceptText(one.manifestation) || one.description))
  const title = conceptText(allergy.code) || conceptText(reactions.flatMap((one) => one.substance ?? []))
  return { title, detail: joinTexts([reaction || (!isNegation && told.notStated), ...notesOf(allergy)], '\n'), badges, isNegation }
}

function drugName(drug: Json): string {
  const ingredients = listOf(drug?.ingredient).map((one) => joinTexts([conceptText(one.itemCodeableConcept ?? one.itemReference), ratioText(one.strength)], ' '))
  const name = conceptText(drug?.code)
  return /\d/.test(name) && /\p{L}/u.test(name) ? name : joinTexts([name, ...ingredients]) // A name without a number lacks the strength.
}

function describeMedicine(order: Json, findDrug: FindDrug): Description {
  const { reference = '', display } = order.medicationReference ?? {}
  const drug = reference.startsWith('#') ? listOf(order.contained).find((one) => one.id === idOf(reference)) : findDrug(reference)
  const end = order.effectivePeriod?.end
  const steps = listOf(order.dosageInstruction ?? order.dosage).map(dosageText).filter(Boolean)
  const doses = steps.map((text, at) => (steps.length > 1 ? `(${at + 1}) ${text}` : text)).join('\n') || told.notStated
  return {
    title: conceptText(order.medicationCodeableConcept) || drugName(drug) || display || told.unnamedDrug,
    detail: joinTexts([doses, end && told.dose.until(dateText(end)), conceptText(order.statusReason), ...notesOf(order)], '\n'),
    badges: ['proposal', 'option'].includes(order.intent) ? [warning(told.statuses.proposed)] : [],
  }
}

function describe(resource: Json, findDrug: FindDrug): Description {
  const type: string = resource.resourceType
  if (type === 'AllergyIntolerance') return describeAllergy(resource)
  if (type === 'Medication') return { title: drugName(resource), detail: '', badges: [] }
  if (type.startsWith('Medication')) return describeMedicine(resource, findDrug)
  if (type === 'Observation') {
    const measurement = measurementOf(resource)
    return { title: conceptText(resource.code), detail: measurement.value || told.noValue, badges: measurement.flags, measurement }
  }
  const { code, vaccineCode, relationship, category, description, title, content, name } = resource
  const names = [title, description, content?.[0]?.attachment?.title, code, vaccineCode, resource.type, relationship, resource.deviceName?.[0]?.name, category]
  const person = typeof name === 'string' ? name : name && identityOf(resource).name
  const [first = ''] = [...names, person].map((one) => (typeof one === 'string' ? one : conceptText(one))).filter(Boolean)
  const conditions = type === 'FamilyMemberHistory' ? listOf(resource.condition).map((one) => one.code) : []
  const details = [resource.severity, resource.bodySite, resource.reasonCode, resource.author, ...conditions].map(conceptText)
  return { title: first, detail: joinTexts([person !== first && person, ...details, resource.conclusion, ...notesOf(resource)], '\n'), badges: [] }
}

/** Return whether a medicine is to be taken until a day that is not over. A prescription can be "completed" once it is dispensed. */
function isStillTaken(order: Json): boolean {
  const periods = [order.effectivePeriod, ...listOf(order.dosageInstruction ?? order.dosage).map((one) => one?.timing?.repeat?.boundsPeriod)]
  return periods.some((one) => Date.parse(one?.end) + DAY_MS > Date.now())
}

/** Return whether a resource still applies, and the labels that say why not, or that it is uncertain. */
function statusOf(resource: Json, section: Section): { isCurrent: boolean; badges: Badge[] } {
  const codeOf = (status: Json) => (typeof status === 'string' ? status : (codesOf(status).find((one) => ORDINARY.includes(one) || Object.hasOwn(told.statuses, one)) ?? conceptText(status)))
  const codes = [resource.verificationStatus, resource.clinicalStatus, resource.docStatus, resource.status, resource.lifecycleStatus].map(codeOf).filter(Boolean)
  const hasEnded = (code: string) => ENDED.includes(code) || (code === 'completed' && section === 'medicines' && !isStillTaken(resource))
  const hasAbated = !resource.clinicalStatus && (resource.abatementDateTime || resource.abatementPeriod || resource.abatementAge)
  const over = codes.find((one) => INVALID.includes(one)) ?? codes.find(hasEnded) ?? (hasAbated && 'resolved')
  const badges = over ? [warning(termOf(told.statuses, over))] : codes.filter((one) => !ORDINARY.includes(one)).map((one) => warning(termOf(told.statuses, one)))
  if (!codes.length && section === 'medicines') badges.push(warning(told.statuses.unknown))
  if (!over && section === 'medicines' && codes.includes('completed')) badges.push(warning(told.statuses.completed))
  if (resource.doNotPerform) badges.push({ text: told.doNotGive, tone: 'danger' })
  if (resource.implicitRules || JSON.stringify(resource).includes('"modifierExtension":')) badges.push(warning(told.modified))
  return { isCurrent: !over, badges }
}

function dateOf({ resource, record }: Loaded): string {
  if (!resource) return record.stored ? String(record.stored.month).replace(/\d\d$/, '-$&') : ''
  const dates = [...DATES.map((name) => resource[name]), resource.content?.[0]?.attachment?.creation]
  return dates.map((one) => one?.start ?? one?.end ?? one).find((one) => typeof one === 'string') ?? ''
}

export function entryOf(loaded: Loaded, findDrug: (id: string) => Json): Entry {
  const { resource, record, section } = loaded
  const date = dateOf(loaded)
  const title = resource ? String(resource.resourceType).replace(/\B[A-Z]/g, (capital) => ' ' + capital.toLowerCase()) : `${told.document} (${record.mediaType.split('/')[1]?.toUpperCase()})`
  const plain = { ...loaded, date, timeMs: Number.isNaN(Date.parse(date)) ? -Infinity : Date.parse(date), title, detail: '', badges: [], isCurrent: true }
  if (!resource) return plain
  try {
    const findOwnDrug: FindDrug = (reference) => (isExternal(reference, record) ? null : findDrug(idOf(reference)))
    const [described, { isCurrent, badges }] = [describe(resource, findOwnDrug), statusOf(resource, section)]
    // A refuted allergy must not look dangerous, whatever risk was once recorded.
    const own = described.badges.map((one): Badge => (isCurrent ? one : { ...one, tone: '' }))
    return { ...plain, ...described, title: described.title || title, isCurrent, badges: [...badges, ...own] }
  } catch {
    return { ...plain, badges: [warning(told.unreadable)] }
  }
}

export const newestFirst = (a: Entry, b: Entry): number => (a.timeMs === b.timeMs ? 0 : b.timeMs - a.timeMs)
export const isDangerous = (entry: Entry): boolean => entry.badges.some((one) => one.tone === 'danger')
