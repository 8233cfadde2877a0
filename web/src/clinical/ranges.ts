/** Compare a result with its own reference range. The portal has no ranges of its own, and converts no units. */

import type { Observation, ObservationComponent, ObservationReferenceRange, Quantity } from 'fhir/r4'
import { codesOf, listOf, unitOf } from './fhir'

export interface Limits {
  low?: number
  high?: number
}
type Part = Observation | ObservationComponent

const NUMBER = String.raw`(-?\d+(?:[.,]\d+)?)`
const WRITTEN = new RegExp(String.raw`^(?:${NUMBER}\s*(?:-|–|to)\s*|([<>≤≥])=?\s*)${NUMBER}\s*(\S*)$`)
/** "4.000" is four or four thousand, depending on who wrote it. */
const AMBIGUOUS = /[1-9]\d*[.,]\d{3}(?!\d)/

/** Only the litre and the prefix micro have two spellings. Otherwise case matters: mU is not MU. */
export const plainUnit = (unit: string): string => unit.replace(/[µμ]/g, 'u').replace(/(?<=\b[dmunf]?)l\b/g, 'L')

function hasUnitOf(bound: Quantity, value: Quantity): boolean {
  if (bound.code && value.code && bound.system === value.system) return plainUnit(bound.code) === plainUnit(value.code)
  const spellings = [unitOf(value), unitOf({ code: value.code })].map(plainUnit)
  return !unitOf(bound) || spellings.includes(plainUnit(unitOf(bound)))
}

/** Read a range such as "12.0-16.0 g/dL" or "< 5". */
function boundsIn(text = ''): ObservationReferenceRange {
  const [, first, sign = '', last, unit] = (!AMBIGUOUS.test(text) && WRITTEN.exec(text.trim())) || []
  const bound = (written?: string) => (written ? { value: Number(written.replace(',', '.')), unit } : undefined)
  return /[>≥]/.test(sign) ? { low: bound(last) } : { low: bound(first), high: bound(last) }
}

const quantityOf = ({ valueQuantity, valueInteger }: Part): Quantity => valueQuantity ?? { value: valueInteger }

/** Return the limits if there is exactly one normal range, in the value's unit. */
export function limitsOf(part: Part): Limits | undefined {
  const normal = listOf(part.referenceRange).filter((one) => !one.type || codesOf(one.type).includes('normal'))
  if (normal.length !== 1) return undefined
  const { low, high } = normal[0]!.low || normal[0]!.high ? normal[0]! : boundsIn(normal[0]!.text)
  const bounds = [low, high].filter((one) => one !== undefined)
  const isUsable = bounds.every((one) => typeof one.value === 'number' && hasUnitOf(one, quantityOf(part)))
  return bounds.length && isUsable ? { low: low?.value, high: high?.value } : undefined
}

/** Undefined if the value is within its range, or if there is no number or no range. */
export function compareWithRange(part: Part): 'H' | 'L' | 'incomparable' | undefined {
  const { value, comparator = '' } = quantityOf(part)
  if (typeof value !== 'number' || !listOf(part.referenceRange).length) return undefined
  const limits = limitsOf(part)
  if (!limits) return 'incomparable'
  const { low = -Infinity, high = Infinity } = limits
  if (comparator === '>' ? value >= high : value > high && !comparator.startsWith('<')) return 'H'
  return (comparator === '<' ? value <= low && low > 0 : value < low && !comparator.startsWith('>')) ? 'L' : undefined
}
