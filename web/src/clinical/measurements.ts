/** Read an Observation's values and flags, and group observations into series. */

import { words } from '../words'
import type { Badge, Entry } from './entries'
import { type Json, codesOf, conceptText, joinTexts, listOf, momentText, numberText, quantityText, rangeText, ratioText, unitOf } from './fhir'

export interface Point { label: string; value: number; unit: string }
export interface Measurement {
  /** Equal for observations of the same thing. */
  code: string
  value: string
  range: string
  flags: Badge[]
  /** The exact numbers. A value such as "< 5" has none. */
  points: Point[]
}
/** The valid observations of one thing, newest first. */
export type Series = (Entry & { measurement: Measurement })[]

const [SYSTOLIC, DIASTOLIC] = ['8480-6', '8462-4']
const CRITICAL = ['HH', 'LL', 'AA']
const UNREMARKABLE = ['N', 'NEG', 'ND', 'NR', 'S']

function valueText(part: Json): string {
  if (part.valueBoolean != null) return part.valueBoolean ? words.chart.yes : words.chart.no
  return joinTexts([
    quantityText(part.valueQuantity), conceptText(part.valueCodeableConcept), part.valueString, part.valueInteger?.toString(),
    rangeText(part.valueRange), ratioText(part.valueRatio, ':'), part.valueTime, part.valueDateTime && momentText(part.valueDateTime),
    conceptText(part.dataAbsentReason),
  ])
}

/** Compare a value with its reference range, but only if there is exactly one normal range, in the same unit. */
function computedFlag({ valueQuantity: quantity, referenceRange }: Json): 'H' | 'L' | null {
  const [range, ...others] = listOf(referenceRange)
  if (!range || others.length || (range.type && !codesOf(range.type).includes('normal')) || typeof quantity?.value !== 'number') return null
  const limit = (bound: Json) => (bound && ['', unitOf(quantity)].includes(unitOf(bound)) ? (bound.value ?? NaN) : NaN)
  if (quantity.value > limit(range.high) && !quantity.comparator?.startsWith('<')) return 'H'
  return quantity.value < limit(range.low) && !quantity.comparator?.startsWith('>') ? 'L' : null
}

function flagsOf(part: Json): Badge[] {
  const known: Record<string, string> = words.chart.flags
  return listOf(part.interpretation ?? computedFlag(part)).map((concept) => {
    const codes = codesOf(concept)
    const code = codes.find((one) => Object.hasOwn(known, one))
    const tone = codes.some((one) => CRITICAL.includes(one)) ? 'danger' : codes.some((one) => UNREMARKABLE.includes(one)) ? '' : 'warning'
    return { text: code ? known[code]! : conceptText(concept), tone }
  })
}

function pointsOf(part: Json): Point[] {
  const value = part.valueQuantity?.value ?? part.valueInteger
  return typeof value === 'number' && !part.valueQuantity?.comparator ? [{ label: conceptText(part.code), value, unit: unitOf(part.valueQuantity) }] : []
}

export function measurementOf(observation: Json): Measurement {
  const components = listOf(observation.component)
  const pressures = [SYSTOLIC, DIASTOLIC].map((code) => components.find((one) => codesOf(one.code).includes(code) && pointsOf(one).length))
  const isPressure = components.length === 2 && pressures.every(Boolean)
  const named = (one: Json, text: string) => text && `${conceptText(one.code)}: ${text}`
  const rangesOf = (one: Json) => joinTexts(listOf(one.referenceRange).map((range) => joinTexts([conceptText(range.type), conceptText(range.appliesTo), rangeText(range)], ' ')), '; ')
  const values = isPressure ? [`${numberText(pressures[0].valueQuantity.value)}/${quantityText(pressures[1].valueQuantity)}`] : components.map((one) => named(one, valueText(one)))
  const codings = listOf(observation.code?.coding).filter((one) => one.code && !/NullFlavor|data-absent-reason/.test(one.system))
  const loinc = codings.filter((one) => one.system === 'http://loinc.org').map((one) => one.code).sort()
  return {
    // Two hospitals can use one local code for different tests, so the names must agree too.
    code: loinc.join() || `${codings[0]?.system}|${codings[0]?.code}|${conceptText(observation.code)}`,
    value: joinTexts([valueText(observation), ...values], '\n'),
    range: joinTexts([rangesOf(observation), ...components.map((one) => named(one, rangesOf(one)))], '\n'),
    flags: [...flagsOf(observation), ...components.flatMap((one) => flagsOf(one).filter((flag) => flag.tone).map((flag) => ({ ...flag, text: named(one, flag.text) })))],
    points: [...pointsOf(observation).map((one) => ({ ...one, label: '' })), ...(isPressure ? pressures : components).flatMap(pointsOf)],
  }
}

/** Group entries, which must be newest first. Series whose latest value is critical come first, then abnormal ones. */
export function seriesOf(entries: readonly Entry[]): Series[] {
  const valid = entries.filter((one): one is Series[number] => one.isCurrent && one.measurement !== undefined)
  // A test that is only ordered must not push the last real value out of sight.
  const groups = Map.groupBy(valid, ({ measurement }) => `${measurement.code} ${measurement.points.length > 0 || /\d/.test(measurement.value)} ${!measurement.value}`)
  const urgency = (series: Series) => Math.max(0, ...series[0]!.measurement.flags.map((one) => ['', 'warning', 'danger'].indexOf(one.tone)))
  return [...groups.values()].sort((a, b) => urgency(b) - urgency(a))
}

export interface Line { label: string; unit: string; data: { x: number; y: number }[] }

/** Return the curves of a series, oldest point first. Values in another unit than the latest are not drawn. */
export function linesOf(series: Series): Line[] {
  const latest = series[0]!.measurement.points
  const dated = series.filter((one) => Number.isFinite(one.timeMs)).reverse()
  return latest.filter((one) => one.unit === latest[0]!.unit).map(({ label, unit }) => ({
    label,
    unit,
    data: dated.flatMap((entry) => entry.measurement.points.filter((one) => one.label === label && one.unit === unit).map((one) => ({ x: entry.timeMs, y: one.value }))),
  })).filter((line) => line.data.length > 1)
}

/** Return the value before the latest, skipping the copies of the latest that other hospitals have. */
export const previousOf = (series: Series) => series.find((one) => one.timeMs !== series[0]!.timeMs || one.detail !== series[0]!.detail)

/** Compare the two latest values. Null unless both are single numbers in one unit, measured at different times. */
export function trendOf(series: Series): 'up' | 'down' | 'same' | null {
  const [latest, previous] = [series[0], previousOf(series)]
  if (!latest || !previous || !Number.isFinite(previous.timeMs) || latest.timeMs === previous.timeMs) return null
  const [[now, ...others], [before]] = [latest.measurement.points, previous.measurement.points]
  if (!now || !before || others.length || now.unit !== before.unit || now.label !== before.label) return null
  return now.value > before.value ? 'up' : now.value < before.value ? 'down' : 'same'
}
