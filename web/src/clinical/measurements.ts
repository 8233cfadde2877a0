/** Read an Observation's values, reference ranges and flags. */

import type { CodeableConcept, Observation, ObservationComponent } from 'fhir/r4'
import { LOINC, isIn, matches } from './codes'
import type { Badge } from './entries'
import { dataText } from './facts'
import { codesOf, conceptText, joinTexts, listOf, numberText, quantityText, rangeText, unitOf } from './fhir'
import { isFromPatient } from './patient-notes'
import { type Limits, compareWithRange, limitsOf } from './ranges'
import { otherSubjectOf } from './subjects'
import { clinicalWords } from './words'

export interface Point { label: string; value: number; unit: string }
export interface Measurement {
  /** Equal for observations of the same thing, at the same site of the same person. Her own reports stay apart. */
  test: string
  kind: 'number' | 'text' | 'none'
  value: string
  /** Notes, the site, the method and the like. */
  facts: string
  range: string
  /** The normal range of the observation's own value, if there is exactly one, in the value's unit. */
  limits?: Limits
  flags: Badge[]
  /** The exact numbers. A value such as "< 5" has none. */
  points: Point[]
}
type Part = Observation | ObservationComponent

const [SYSTOLIC, DIASTOLIC] = ['8480-6', '8462-4']
const UNREMARKABLE = ['N', 'NEG', 'ND', 'NR', 'S']
const told = clinicalWords
const valuesOf = (part: Part) => Object.entries(part).filter(([name]) => name.startsWith('value'))
const valueText = (part: Part): string => joinTexts([...valuesOf(part).map(([name, value]) => dataText(value, name)), conceptText(part.dataAbsentReason)])

function flagOf(concept: CodeableConcept): Badge {
  const known: Record<string, string> = told.flags
  const codes = codesOf(concept)
  const code = codes.find((one) => Object.hasOwn(known, one))
  const tone = codes.some((one) => isIn('criticalFlag', one)) || matches('criticalText', conceptText(concept)) ? 'danger' : codes.some((one) => UNREMARKABLE.includes(one)) ? '' : 'warning'
  return { text: code ? known[code]! : conceptText(concept), tone }
}

/** Return the laboratory's flags. Without any, compare the value with its own reference range. */
function flagsOf(part: Part): Badge[] {
  if (listOf(part.interpretation).length) return listOf(part.interpretation).map(flagOf)
  const found = compareWithRange(part)
  if (found === 'incomparable') return [{ text: told.notCompared, tone: '' }]
  return found ? [{ text: told.flags[found], tone: 'warning' }] : []
}

function pointsOf(part: Part): Point[] {
  const value = part.valueQuantity?.value ?? part.valueInteger
  return typeof value === 'number' && !part.valueQuantity?.comparator ? [{ label: conceptText(part.code), value, unit: unitOf(part.valueQuantity) }] : []
}

function rangesOf(part: Part): string {
  const texts = listOf(part.referenceRange).map((one) => joinTexts([conceptText(one.type), conceptText(one.appliesTo), one.age && `(${rangeText(one.age)})`, rangeText(one), one.text], ' '))
  return joinTexts(texts, '; ')
}

function testOf(observation: Observation): string {
  const codings = listOf(observation.code?.coding).filter((one) => one.code && !/NullFlavor|data-absent-reason/.test(one.system ?? ''))
  const loinc = codings.filter((one) => one.system === LOINC).map((one) => one.code).sort()
  // Two hospitals can use one local code for different tests, so the names must agree too.
  const code = loinc.join() || `${codings[0]?.system}|${codings[0]?.code}|${conceptText(observation.code)}`
  return [code, otherSubjectOf(observation), conceptText(observation.bodySite), isFromPatient(observation)].join('\n')
}

function kindOf(parts: readonly Part[]): Measurement['kind'] {
  const numbersOf = (one: Part) => [one.valueQuantity?.value, one.valueInteger, one.valueString, one.valueRange?.low?.value, one.valueRange?.high?.value, one.valueRatio?.numerator?.value]
  return /\d/.test(parts.flatMap(numbersOf).join()) ? 'number' : parts.some((one) => valuesOf(one).length) ? 'text' : 'none'
}

export function measurementOf(observation: Observation): Measurement {
  const components = listOf(observation.component)
  const pressures = [SYSTOLIC, DIASTOLIC].flatMap((code) => components.find((one) => codesOf(one.code).includes(code) && one.valueQuantity && pointsOf(one).length) ?? [])
  const [systolic, diastolic] = pressures.map((one) => one.valueQuantity)
  const isPressure = components.length === 2 && pressures.length === 2 && unitOf(systolic) === unitOf(diastolic)
  const named = (one: Part, text: string) => text && `${conceptText(one.code)}: ${text}`
  const lineOf = (one: Part) => named(one, joinTexts([valueText(one), ...flagsOf(one).filter((flag) => !flag.tone).map((flag) => flag.text)]) || told.noValue)
  const values = isPressure ? [`${numberText(systolic?.value)}/${quantityText(diastolic)}`] : components.map(lineOf)
  return {
    test: testOf(observation),
    kind: kindOf([observation, ...components]),
    value: joinTexts([valueText(observation), ...values], '\n'),
    facts: '',
    range: joinTexts([rangesOf(observation), ...components.map((one) => named(one, rangesOf(one)))], '\n'),
    limits: limitsOf(observation),
    flags: [...flagsOf(observation), ...components.flatMap((one) => flagsOf(one).filter((flag) => flag.tone).map((flag) => ({ ...flag, text: named(one, flag.text) })))],
    points: [...pointsOf(observation).map((one) => ({ ...one, label: '' })), ...(isPressure ? pressures : components).flatMap(pointsOf)],
  }
}
