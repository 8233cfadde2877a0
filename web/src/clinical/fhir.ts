/** Turn FHIR R4 data types into text in the reader's language. */

import type { CodeableConcept, Coding, Patient, Period, Quantity, Range, Ratio, Reference } from 'fhir/r4'
import { locale } from '../language'
import { clinicalWords } from './words'

/** JSON that is only passed on. The clinical rules use FHIR's types, and `entryOf` catches what another shape makes them throw. */
export type Json = any
/** An element that can be missing or repeated. */
export type Some<T> = T | readonly T[] | null | undefined

export function listOf<T>(value: Some<T>): T[]
export function listOf(value: Json): Json[] {
  return value == null ? [] : [value].flat()
}
/** Join the distinct parts. A line with Arabic or Hebrew is isolated, or it would pull the next part's number to its other side. */
export function joinTexts(parts: readonly unknown[], separator = ', '): string {
  const distinct = [...new Set(parts.filter(Boolean))]
  return distinct.map((one) => (distinct.length > 1 ? String(one).replace(/^.*[\u0590-\u08ff].*/gm, '\u2068$&\u2069') : one)).join(separator)
}
export const codesOf = (concepts: Some<CodeableConcept | string>): string[] => listOf(concepts).flatMap((one) => (typeof one === 'string' ? one : listOf(one.coding).flatMap((coding) => coding.code ?? [])))
/** Translate a code. One that the table lacks is shown as it is. */
export const termOf = (table: Record<string, string>, code: string): string => (Object.hasOwn(table, code) ? table[code]! : String(code))

const SYSTEM_NAMES = Object.entries({ snomed: 'SNOMED CT', loinc: 'LOINC', rxnorm: 'RxNorm', atc: 'ATC', 'icd-10': 'ICD-10' })

/** A bare code means nothing without its system. Those of HL7's own systems are words. */
function codeText({ code = '', system = '' }: Coding): string {
  const name = SYSTEM_NAMES.find(([part]) => system.toLowerCase().includes(part))?.[1] ?? (/hl7\.org\/(?!fhir\/sid)/.test(system) ? '' : system)
  return code && name ? `${code} (${name})` : code
}

export function conceptText(concepts: Some<CodeableConcept | Reference>): string {
  const textOf = ({ text, coding, display }: CodeableConcept & Reference) => text || display || listOf(coding).find((one) => one.display)?.display || codeText(listOf(coding).find((one) => one.code) ?? {})
  return joinTexts(listOf(concepts).map(textOf))
}

// Without grouping, because "1.250" and "1,250" mean different doses to different readers.
const decimal = new Intl.NumberFormat(locale, { useGrouping: false, maximumSignificantDigits: 5 })
export const numberText = (value: number | undefined): string => (typeof value === 'number' && Math.abs(value) < 10_000 ? decimal.format(value) : String(value))

const PRINTED_UNITS: Record<string, string> = { Cel: '°C', '[degF]': '°F', '1': '', '[iU]': 'IU', '[lb_av]': 'lb', '[oz_av]': 'oz', '[in_i]': 'in', '[ft_i]': 'ft', '[drp]': 'gtt' }

/** Write the UCUM codes that are hard to read as a laboratory would print them. */
export const unitOf = (quantity?: Quantity): string => String(quantity?.unit ?? quantity?.code ?? '')
  .replace(/^Cel$|^1$|\[\w+\]/g, (code) => termOf(PRINTED_UNITS, code))
  .replace(/^10[*^](\d+)/, (_, power: string) => `× 10${[...power].map((digit) => '⁰¹²³⁴⁵⁶⁷⁸⁹'[+digit]).join('')}`)
  .replace(/[{}[\]]/g, '')

export function quantityText(quantity?: Quantity): string {
  return quantity?.value == null ? '' : `${quantity.comparator ?? ''} ${numberText(quantity.value)} ${unitOf(quantity)}`.trim()
}

export function rangeText(range?: Range): string {
  const [low, high] = [quantityText(range?.low), quantityText(range?.high)]
  if (low && high) return `${unitOf(range?.low) === unitOf(range?.high) ? numberText(range?.low?.value) : low}–${high}`
  return low ? `≥ ${low}` : high ? `≤ ${high}` : ''
}

export const ratioText = (ratio?: Ratio, separator = ' / '): string => [quantityText(ratio?.numerator), quantityText(ratio?.denominator)].filter(Boolean).join(separator)

const DAY = { day: 'numeric', month: 'short', year: 'numeric', timeZone: 'UTC' } as const
const [day, month] = [new Intl.DateTimeFormat(locale, DAY), new Intl.DateTimeFormat(locale, { ...DAY, day: undefined })]

const localDay = new Intl.DateTimeFormat(locale, { ...DAY, timeZone: undefined })
const localMoment = new Intl.DateTimeFormat(locale, { ...DAY, timeZone: undefined, hour: '2-digit', minute: '2-digit', timeZoneName: 'short' })
const HAS_ZONE = /T.*(Z|[+-]\d\d:\d\d)$/
/** UTC is how a system stores a time, and not where it happened. But midnight usually stands for a day without a time. */
const IS_UTC = /T(?!00:00:00).*(Z|[+-]00:00)$/

/** Show a date as precisely as it was recorded. Only a time in UTC moves to the reader's day. */
export function dateText(date: string): string {
  if (IS_UTC.test(date) && !Number.isNaN(Date.parse(date))) return localDay.format(Date.parse(date))
  const found = /^\d{4}-\d\d(-\d\d)?/.exec(date)
  const ms = found ? Date.parse(found[0]) : NaN
  return Number.isNaN(ms) ? date || clinicalWords.undated : (found![1] ? day : month).format(ms)
}

/** Show a time in the reader's time zone, and name the zone. */
export function momentText(date: string): string {
  if (HAS_ZONE.test(date) && !Number.isNaN(Date.parse(date))) return localMoment.format(Date.parse(date))
  const time = /T(\d\d:\d\d)/.exec(date)?.[1]
  return time ? `${dateText(date)}, ${time} (${clinicalWords.noZone})` : dateText(date)
}

export function periodText(period?: Period): string {
  const told = clinicalWords.dose
  return joinTexts([period?.start && told.from(dateText(period.start)), period?.end && told.until(dateText(period.end))])
}

/** Return the start and the end in milliseconds of a year, month, day or second. Undefined if the date is invalid. */
export function spanOf(date: string | undefined): [start: number, end: number] | undefined {
  const start = new Date(typeof date === 'string' && /^\d{4}/.test(date) ? date : NaN)
  if (!date || Number.isNaN(start.getTime())) return undefined
  const end = new Date(start)
  if (date.length === 4) end.setUTCFullYear(end.getUTCFullYear() + 1)
  else if (date.length === 7) end.setUTCMonth(end.getUTCMonth() + 1)
  else end.setTime(end.getTime() + (date.length === 10 ? 86_400_000 : 1000))
  return [start.getTime(), end.getTime()]
}

export interface Identity { name: string; birthDate: string; gender: string; number: string; isDeceased: boolean; deathDate: string }

export function identityOf(patient: Partial<Patient>): Identity {
  const names = listOf(patient.name).filter(Boolean)
  const current = names.filter((one) => !['old', 'maiden'].includes(one.use ?? '') && !one.period?.end)
  const name = current.find((one) => one.use === 'official') ?? current[0] ?? names[0] ?? {}
  const numbers = listOf(patient.identifier).filter((one) => one?.value && one.use !== 'old')
  // In Chinese, Japanese and Korean script, the family name comes first.
  const parts = /^[\u3040-\ud7a3]/.test(name.family ?? '') ? [name.family, name.given] : [name.given, name.family]
  return {
    name: String((!name.family && name.text) || parts.flat().filter(Boolean).join(' ')),
    birthDate: String(patient.birthDate ?? ''),
    gender: patient.gender ? termOf(clinicalWords.genders, patient.gender) : '',
    number: String((numbers.find((one) => listOf(one.type?.coding).some((coding) => coding?.code === 'MR')) ?? numbers[0])?.value ?? ''),
    isDeceased: Boolean(patient.deceasedBoolean || patient.deceasedDateTime),
    deathDate: String(patient.deceasedDateTime ?? ''),
  }
}

const TECHNICAL = new Set(['resourceType', 'id', 'meta', 'system', 'div', 'data'])

/** List all of a resource's fields, one on each line, with nested ones indented. */
export function outlineOf(resource: object, indent = ''): string {
  const lineOf = (name: string, value: Json): string => {
    const label = indent + name.replace(/[A-Z]/g, (capital) => ' ' + capital.toLowerCase())
    if (value === null || typeof value !== 'object') return `${label}: ${value}\n`
    if (Array.isArray(value.coding) && value.coding.every(Boolean)) return `${label}: ${conceptText(value)}\n`
    if (['additional', 'extensions'].includes(value.status) && value.div) return `${label}: ${String(value.div).replace(/<[^<>]*>/g, ' ').trim()}\n`
    const inner = outlineOf(value, indent + '   ')
    return inner && `${label}\n${inner}`
  }
  return Object.entries(resource).flatMap(([name, values]) => (TECHNICAL.has(name) ? [] : listOf(values).map((value) => lineOf(name, value)))).join('')
}
