/** Group observations into series, and find the latest values of each. As in p2pledger/health/fhir/clinical/results.py. */

import type { Observation } from 'fhir/r4'
import { DAY_MS } from '../words'
import { isIn } from './codes'
import type { Entry } from './entries'
import { codesOf, spanOf } from './fhir'
import type { Measurement } from './measurements'
import { type Limits, plainUnit } from './ranges'

export type Result = Entry & { measurement: Measurement; resource: Observation }
/** The valid observations of one thing, newest first. Of those of one time, the report that counts comes first. */
export type Series = Result[]
export interface Line {
  label: string
  unit: string
  limits?: Limits
  data: { x: number; y: number }[]
}

const TONES = ['', 'warning', 'danger']

const rankOf = ({ resource: { status } }: Result) =>
  isIn('revisedResult', status) ? 2 : isIn('provisionalResult', status) ? 0 : 1
const issuedMs = ({ resource }: Result) => spanOf(resource.issued)?.[0]

/** Return whether one report replaces another. A report that was issued later, or is of another specimen, stays. */
function outranks(one: Result, other: Result): boolean {
  if (one.timeMs !== other.timeMs || !Number.isFinite(one.timeMs) || rankOf(one) <= rankOf(other)) return false
  const specimens = new Set([one, other].flatMap(({ resource }) => resource.specimen?.reference ?? []))
  return specimens.size <= 1 && !((issuedMs(one) ?? Infinity) < (issuedMs(other) ?? -Infinity))
}

function inOrder(a: Result, b: Result): number {
  return b.timeMs - a.timeMs || rankOf(b) - rankOf(a) || (issuedMs(b) ?? 0) - (issuedMs(a) ?? 0)
}

/** Return the report that replaces each outranked one. */
function replacementsIn(results: readonly Result[]): Map<Result, Result> {
  const groups = [...Map.groupBy(results, (one) => one.timeMs).values()].filter((some) => some.length > 1)
  const pairs = groups.flatMap((some) => some.map((one) => [one, some.find((other) => outranks(other, one))] as const))
  return new Map(pairs.filter((pair): pair is [Result, Result] => pair[1] !== undefined))
}

/** Split a test's results, so that a pending one, or a text such as "haemolysed", does not hide the last number. */
function byKind(results: Result[]): Series[] {
  const replacements = replacementsIn(results.sort(inOrder))
  const kindOf = (one: Result): string =>
    replacements.has(one) ? kindOf(replacements.get(one)!) : one.measurement.kind
  return [...Map.groupBy(results, kindOf).values()]
}

/** Return all values of the latest time, and the reports of that time which one of them replaces. */
export function latestOf(series: Series): { values: Result[]; replaced: Result[] } {
  const latest = series.filter((one) => one.timeMs === series[0]!.timeMs)
  const replaced = replacementsIn(latest)
  return { values: latest.filter((one) => !replaced.has(one)), replaced: [...replaced.keys()] }
}

/** Return the results that may be the latest although they are sorted after it, because a date is vague or impossible. */
function perhapsLatest(series: Series): Result[] {
  const latestMs = series.find((one) => one.timeMs <= Date.now() + DAY_MS)?.timeMs ?? Infinity
  const replaced = replacementsIn(series)
  return series.filter((one) => (spanOf(one.date)?.[1] ?? Infinity) > latestMs && !replaced.has(one))
}

/** Return the critical values that may be the latest. A replaced finding counts, as it may be a second organism. */
export function criticalOf(series: Series): Result[] {
  const { values, replaced } = latestOf(series)
  const findings = replaced.filter((one) => one.measurement.kind === 'text')
  return [...new Set([...values, ...findings, ...perhapsLatest(series)])].filter((one) =>
    one.measurement.flags.some((flag) => flag.tone === 'danger'),
  )
}

/** Group entries. Critical values come first, then abnormal ones, then the laboratory's, and answers to surveys last. */
export function seriesOf(entries: readonly Entry[]): Series[] {
  const valid = entries.filter((one): one is Result => one.isCurrent && one.measurement !== undefined)
  const all = [...Map.groupBy(valid, (one) => one.measurement.test).values()].flatMap(byKind)
  const weightOf = (series: Series) => {
    const flags = latestOf(series).values.flatMap((one) => one.measurement.flags)
    const categories = codesOf(series[0]!.resource.category)
    const kind = categories.includes('laboratory') ? 2 : categories.length ? 0 : 1
    return 3 * Math.max(0, ...flags.map((one) => TONES.indexOf(one.tone))) + kind
  }
  const weights = new Map(all.map((series) => [series, weightOf(series)]))
  return all.sort((a, b) => weights.get(b)! - weights.get(a)! || b[0]!.timeMs - a[0]!.timeMs || 0)
}

/** Return the curves of a series, oldest point first. Replaced values, and those in another unit, are not drawn. */
export function linesOf(series: Series): Line[] {
  const { points, limits } = series[0]!.measurement
  const replaced = replacementsIn(series)
  const dated = series.filter((one) => Number.isFinite(one.timeMs) && !replaced.has(one)).reverse()
  const dataOf = (label: string, unit: string) =>
    dated.flatMap(({ measurement, timeMs }) =>
      measurement.points
        .filter((one) => one.label === label && plainUnit(one.unit) === plainUnit(unit))
        .map((one) => ({ x: timeMs, y: one.value })),
    )
  return points
    .filter((one) => one.unit === points[0]!.unit)
    .map(({ label, unit }) => ({ label, unit, limits: label ? undefined : limits, data: dataOf(label, unit) }))
    .filter(({ data }) => data.length > 1 && data[0]!.x < data.at(-1)!.x)
}

/** Return the value that counts for the time before the latest. */
export const previousOf = (series: Series) => series.find((one) => one.timeMs !== series[0]!.timeMs)

/** Compare the two latest times. Null unless each has a single number, in the same unit. */
export function trendOf(series: Series): 'up' | 'down' | 'same' | null {
  const previous = previousOf(series)
  if (!previous || !Number.isFinite(previous.timeMs)) return null
  const [now, before] = [series, series.slice(series.indexOf(previous))].map((some) => {
    const { values } = latestOf(some)
    const { points } = values[0]!.measurement
    return points.length === 1 && new Set(values.map((one) => one.measurement.value)).size === 1 ? points[0] : undefined
  })
  if (!now || !before || plainUnit(now.unit) !== plainUnit(before.unit) || now.label !== before.label) return null
  return now.value > before.value ? 'up' : now.value < before.value ? 'down' : 'same'
}
