/** Work out when a course of treatment ends. As in p2pledger/health/fhir/clinical/courses.py. */

import type { Dosage, MedicationRequest, MedicationStatement, Quantity, TimingRepeat } from 'fhir/r4'
import { DAY_MS } from '../words'
import { listOf, spanOf } from './fhir'

export type Order = MedicationRequest | MedicationStatement
export interface CourseEnd {
  endMs: number
  /** With `some steps`, other steps of the dosage have no end. */
  basis: 'course' | 'supply' | 'some steps'
}

const DAYS = new Map(Object.entries({ s: 1 / 86_400, min: 1 / 1440, h: 1 / 24, d: 1, wk: 7, mo: 31, a: 366 }))
const UNITS = new Map(
  Object.entries({ second: 's', minute: 'min', hour: 'h', day: 'd', week: 'wk', month: 'mo', year: 'a' }),
)

const endOf = (date: string | undefined) => spanOf(date)?.[1]
const latest = (times: readonly (number | undefined)[]) => {
  const known = times.filter((one) => one !== undefined)
  return known.length ? Math.max(...known) : undefined
}

function msOf(amount = 0, unit = ''): number {
  return amount * (DAYS.get(UNITS.get(unit.toLowerCase().replace(/s$/, '')) ?? unit) ?? 0) * DAY_MS
}

const durationMs = (duration?: Quantity) => msOf(duration?.value, duration?.code ?? duration?.unit)

/** Group the steps of a dosage in the order in which they are taken. Those of one group are taken together. */
export function stepsOf(dosages: readonly Dosage[]): Dosage[][] {
  const sorted = dosages.toSorted((a, b) => (a.sequence ?? 0) - (b.sequence ?? 0))
  return [...Map.groupBy(sorted, (one) => one.sequence ?? one).values()]
}

export const dosagesOf = (order: Order): Dosage[] =>
  listOf(order.resourceType === 'MedicationRequest' ? order.dosageInstruction : order.dosage)

const periodMs = (repeat: TimingRepeat) => msOf(repeat.periodMax ?? repeat.period, repeat.periodUnit)
const doseMs = (repeat: TimingRepeat) => msOf(repeat.durationMax ?? repeat.duration, repeat.durationUnit)

/** `duration` is meant for one dose, but one that is longer than the period can only be that of the course. */
export const isWholeCourse = (repeat: TimingRepeat): boolean =>
  periodMs(repeat) > 0 && doseMs(repeat) > periodMs(repeat)

function lengthMs(repeat: TimingRepeat): number {
  const bounds = repeat.boundsDuration ?? repeat.boundsRange?.high
  if (bounds) return durationMs(bounds)
  const count = repeat.countMax ?? repeat.count
  if (count) return (count / (repeat.frequency || 1)) * periodMs(repeat)
  return isWholeCourse(repeat) ? doseMs(repeat) : 0
}

function stepEnd({ timing }: Dosage, startMs: number | undefined): number | undefined {
  if (!timing?.repeat) return latest(listOf(timing?.event).map(endOf))
  const { boundsPeriod } = timing.repeat
  const [fromMs, length] = [endOf(boundsPeriod?.start) ?? startMs, lengthMs(timing.repeat)]
  return endOf(boundsPeriod?.end) ?? (fromMs === undefined || !length ? undefined : fromMs + length)
}

/** Return the end of each step. Steps without a number count as consecutive, which gives the latest possible end. */
function stepEnds(order: Order, firstMs: number | undefined): (number | undefined)[] {
  let startMs = firstMs
  return stepsOf(dosagesOf(order)).flatMap((steps) => {
    const ends = steps.map((one) => stepEnd(one, startMs))
    startMs = latest(ends) ?? startMs
    return ends
  })
}

function supplyEnd({ dispenseRequest: supply }: MedicationRequest, startMs: number | undefined): number | undefined {
  const length = durationMs(supply?.expectedSupplyDuration) * (1 + (supply?.numberOfRepeatsAllowed ?? 0))
  return length && startMs !== undefined ? startMs + length : endOf(supply?.validityPeriod?.end)
}

/** Return the end of a prescription or statement, unless it gives no way to tell. */
export function courseEndOf(order: Order): CourseEnd | undefined {
  const isRequest = order.resourceType === 'MedicationRequest'
  const statedMs = isRequest ? undefined : endOf(order.effectivePeriod?.end)
  if (statedMs !== undefined) return { endMs: statedMs, basis: 'course' }
  const startMs = endOf(
    isRequest
      ? (order.dispenseRequest?.validityPeriod?.start ?? order.authoredOn)
      : (order.effectivePeriod?.start ?? order.effectiveDateTime ?? order.dateAsserted),
  )
  const ends = stepEnds(order, startMs)
  const endMs = latest(ends)
  if (endMs !== undefined && !ends.includes(undefined)) return { endMs, basis: 'course' }
  const supplyMs = isRequest ? supplyEnd(order, startMs) : undefined
  if (supplyMs !== undefined) return { endMs: latest([supplyMs, endMs])!, basis: 'supply' }
  return endMs === undefined ? undefined : { endMs, basis: 'some steps' }
}
