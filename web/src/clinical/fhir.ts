/** Turn FHIR R4 data types into text in the reader's language. */

import { locale } from '../language'
import { shown, words } from '../words'

/** JSON from a hospital. `entryOf` catches whatever an unexpected shape makes these functions throw. */
export type Json = any

export const listOf = (value: Json): Json[] => (value == null ? [] : [value].flat())
export const joinTexts = (parts: readonly unknown[], separator = ', '): string => [...new Set(parts.filter(Boolean))].join(separator)
export const codesOf = (concepts: Json): string[] => listOf(concepts).flatMap((one) => (typeof one === 'string' ? one : listOf(one.coding).map((coding) => coding.code)))
/** Translate a code. One that the table lacks is shown as it is. */
export const termOf = (table: Record<string, string>, code: string): string => (Object.hasOwn(table, code) ? table[code]! : String(code))

export function conceptText(concepts: Json): string {
  const textOf = ({ text, coding, display }: Json) => text || display || listOf(coding).find((one) => one.display)?.display || coding?.[0]?.code
  return joinTexts(listOf(concepts).map(textOf))
}

// Without grouping, because "1.250" and "1,250" mean different doses to different readers.
const decimal = new Intl.NumberFormat(locale, { useGrouping: false, maximumSignificantDigits: 5 })
export const numberText = (value: Json): string => (typeof value === 'number' && Math.abs(value) < 10_000 ? decimal.format(value) : String(value))

/** Write the UCUM codes that are hard to read as a laboratory would print them. */
export const unitOf = (quantity: Json): string => String(quantity?.unit ?? quantity?.code ?? '')
  .replace('mm[Hg]', 'mmHg')
  .replace(/^Cel$/, '°C')
  .replace(/^10[*^](\d+)/, (_, power: string) => `× 10${[...power].map((digit) => '⁰¹²³⁴⁵⁶⁷⁸⁹'[+digit]).join('')}`)
  .replace(/[{}]/g, '')

export function quantityText(quantity: Json): string {
  return quantity?.value == null ? '' : `${quantity.comparator ?? ''} ${numberText(quantity.value)} ${unitOf(quantity)}`.trim()
}

export function rangeText(range: Json): string {
  const [low, high] = [quantityText(range?.low), quantityText(range?.high)]
  if (low && high) return `${unitOf(range.low) === unitOf(range.high) ? numberText(range.low.value) : low}–${high}`
  return low ? `≥ ${low}` : high ? `≤ ${high}` : (range?.text ?? '')
}

export const ratioText = (ratio: Json, separator = ' / '): string => (ratio ? quantityText(ratio.numerator) + separator + quantityText(ratio.denominator) : '')

const DAY = { day: 'numeric', month: 'short', year: 'numeric', timeZone: 'UTC' } as const
const [day, month] = [new Intl.DateTimeFormat(locale, DAY), new Intl.DateTimeFormat(locale, { ...DAY, day: undefined })]

/** Show a date as precisely as it was recorded. It never moves to another day with the reader's time zone. */
export function dateText(date: string): string {
  const found = /^\d{4}-\d\d(-\d\d)?/.exec(date)
  const ms = found ? Date.parse(found[0]) : NaN
  return Number.isNaN(ms) ? date || words.chart.undated : (found![1] ? day : month).format(ms)
}

/** Add the time of day, as the hospital recorded it. */
export const momentText = (date: string): string => joinTexts([dateText(date), /T(\d\d:\d\d)/.exec(date)?.[1]])

const TIME_UNITS: Record<string, string> = { s: 'second', min: 'minute', h: 'hour', d: 'day', wk: 'week', mo: 'month', a: 'year' }

function durationText(least: number, most: number | undefined, code: string): string {
  const unit = Object.hasOwn(TIME_UNITS, code) && TIME_UNITS[code]
  const last = unit ? (most ?? least).toLocaleString(locale, { style: 'unit', unit, unitDisplay: 'long' }) : `${most ?? least} ${code ?? ''}`
  return most ? `${numberText(least)}–${last}` : last
}

function timingText(timing: Json): string {
  const told = words.chart.dose
  const { frequency, frequencyMax, period, periodMax, periodUnit, ...repeat } = timing?.repeat ?? {}
  const occasions = listOf(repeat.when ?? repeat.timeOfDay).length || 1
  const implied = occasions * ((periodUnit === 'wk' && listOf(repeat.dayOfWeek).length) || 1)
  const times = joinTexts([frequency ?? implied, frequencyMax], '–')
  const isDaily = period === 1 && periodUnit === 'd' && !periodMax
  const bounds = repeat.boundsPeriod
  return joinTexts([
    period ? (isDaily ? told.daily(times) : told.every(times, durationText(period, periodMax, periodUnit))) : joinTexts([frequency && `${times}×`, conceptText(timing?.code)]),
    ...[repeat.dayOfWeek, repeat.timeOfDay].flatMap(listOf),
    ...listOf(repeat.when).map((code) => termOf(told.when, code) + (repeat.offset ? ` (${repeat.offset} min)` : '')),
    ...listOf(timing?.event).map(momentText),
    repeat.duration && told.over(durationText(repeat.duration, repeat.durationMax, repeat.durationUnit)),
    repeat.count && told.total(repeat.count),
    repeat.boundsDuration && told.over(quantityText(repeat.boundsDuration)),
    bounds?.start && told.from(dateText(bounds.start)),
    bounds?.end && told.until(dateText(bounds.end)),
  ])
}

/** Give both the prescriber's text and the structured dose, because either can say what the other leaves out. */
export function dosageText(dosage: Json): string {
  const told = words.chart.dose
  const amountOf = (one: Json) => [quantityText(one.doseQuantity ?? one.dose), rangeText(one.doseRange), quantityText(one.rateQuantity), rangeText(one.rateRange), ratioText(one.rateRatio)]
  const reason = conceptText(dosage.asNeededCodeableConcept)
  const limits = [ratioText(dosage.maxDosePerPeriod), quantityText(dosage.maxDosePerAdministration)].filter(Boolean)
  const structured = joinTexts([
    ...[dosage, ...listOf(dosage.doseAndRate)].flatMap(amountOf),
    timingText(dosage.timing),
    conceptText(dosage.route),
    reason ? `${told.asNeeded} (${reason})` : dosage.asNeededBoolean && told.asNeeded,
    limits.length && told.most(shown.list(limits)),
  ], ' · ')
  return joinTexts([dosage.text, structured, conceptText(dosage.additionalInstruction), dosage.patientInstruction], '\n')
}

export interface Identity { name: string; birthDate: string; gender: string; number: string; isDeceased: boolean }

export function identityOf(patient: Json): Identity {
  const names = listOf(patient.name).filter(Boolean)
  const current = names.filter((one) => !['old', 'maiden'].includes(one.use) && !one.period?.end)
  const name = current.find((one) => one.use === 'official') ?? current[0] ?? names[0] ?? {}
  const numbers = listOf(patient.identifier).filter((one) => one?.value && one.use !== 'old')
  return {
    name: String((!name.family && name.text) || [...listOf(name.given), name.family].filter(Boolean).join(' ')),
    birthDate: String(patient.birthDate ?? ''),
    gender: patient.gender ? termOf(words.chart.genders, patient.gender) : '',
    number: String((numbers.find((one) => listOf(one.type?.coding).some((coding) => coding?.code === 'MR')) ?? numbers[0])?.value ?? ''),
    isDeceased: Boolean(patient.deceasedBoolean || patient.deceasedDateTime),
  }
}

const TECHNICAL = new Set(['resourceType', 'id', 'meta', 'system', 'div', 'data'])

/** List all of a resource's fields, one on each line, with nested ones indented. */
export function outlineOf(resource: Json, indent = ''): string {
  const lineOf = (name: string, value: Json): string => {
    const label = indent + name.replace(/[A-Z]/g, (capital) => ' ' + capital.toLowerCase())
    if (value === null || typeof value !== 'object') return `${label}: ${value}\n`
    if (Array.isArray(value.coding) && value.coding.every(Boolean)) return `${label}: ${conceptText(value)}\n`
    const inner = outlineOf(value, indent + '   ')
    return inner && `${label}\n${inner}`
  }
  return Object.entries(resource).flatMap(([name, values]) => (TECHNICAL.has(name) ? [] : listOf(values).map((value) => lineOf(name, value)))).join('')
}
