/** Put a dosage into words, with every element that FHIR's Dosage and Timing have. */

import type { Dosage, DosageDoseAndRate, MedicationAdministrationDosage, Quantity, Timing, TimingRepeat } from 'fhir/r4'
import { locale } from '../language'
import { shown } from '../words'
import { isWholeCourse, stepsOf } from './courses'
import {
  codesOf,
  conceptText,
  joinTexts,
  listOf,
  momentText,
  numberText,
  periodText,
  quantityText,
  rangeText,
  ratioText,
  termOf,
} from './fhir'
import { clinicalWords } from './words'

const told = clinicalWords.dose
const TIME_UNITS = new Map(
  Object.entries({ s: 'second', min: 'minute', h: 'hour', d: 'day', wk: 'week', mo: 'month', a: 'year' }),
)
const WEEKDAYS = ['mon', 'tue', 'wed', 'thu', 'fri', 'sat', 'sun']
const weekday = new Intl.DateTimeFormat(locale, { weekday: 'long', timeZone: 'UTC' })
/** HL7's abbreviations. They are easily mistaken for each other, as QD is for QID. */
const ABBREVIATIONS = new Map<string, TimingRepeat>([
  ...['QD', 'BID', 'TID', 'QID'].map((code, at) => [code, { frequency: at + 1, period: 1, periodUnit: 'd' }] as const),
  ...[1, 2, 3, 4, 6, 8].map((period) => [`Q${period}H`, { period, periodUnit: 'h' }] as const),
  ['QOD', { period: 2, periodUnit: 'd' }],
  ['WK', { period: 1, periodUnit: 'wk' }],
  ['MO', { period: 1, periodUnit: 'mo' }],
  ['AM', { when: ['MORN'] }],
  ['PM', { when: ['AFT'] }],
  ['BED', { when: ['HS'] }],
])

function durationText(least: number | undefined, most: number | undefined, code = ''): string {
  const [last, unit] = [most ?? least, TIME_UNITS.get(code)]
  if (last === undefined) return ''
  const options = { style: 'unit', unit, unitDisplay: 'long', useGrouping: false } as const
  const text = unit ? last.toLocaleString(locale, options) : `${numberText(last)} ${code}`.trim()
  return most === undefined ? text : `${least === undefined ? '≤ ' : `${numberText(least)}–`}${text}`
}

function lengthText(length?: Quantity): string {
  const isPlain = TIME_UNITS.has(length?.code ?? '') && !length?.comparator
  return isPlain ? durationText(length?.value, undefined, length?.code) : quantityText(length)
}

const countText = (least?: number, most?: number) => (least ? joinTexts([least, most], '–') : most ? `≤ ${most}` : '')

function frequencyText(repeat: TimingRepeat, prescribed: string): string {
  const { frequency, frequencyMax, period, periodMax, periodUnit } = repeat
  if (!period && !periodMax) return frequency || frequencyMax ? `${countText(frequency, frequencyMax)}×` : ''
  const occasions = listOf<string>(repeat.when ?? repeat.timeOfDay).length || 1
  const implied = occasions * ((periodUnit === 'wk' && listOf(repeat.dayOfWeek).length) || 1)
  const isUnstated = !frequency && !frequencyMax && !repeat.when && !repeat.timeOfDay && !repeat.dayOfWeek
  // A frequency that we assume could contradict the prescriber's text.
  if (isUnstated && prescribed) return told.period(durationText(period, periodMax, periodUnit))
  const times = countText(frequency ?? (frequencyMax ? undefined : implied), frequencyMax)
  const isDaily = period === 1 && periodUnit === 'd' && !periodMax
  // Danish records count once for each time of day. "Morning, with a meal" is one time.
  const dayTimes = repeat.timeOfDay ?? listOf(repeat.when).filter((one) => /^(MORN|NOON|AFT|EVE|NIGHT)/.test(one))
  if (isDaily && times === '1' && dayTimes.length > 1) return told.everyDay
  return isDaily ? told.daily(times) : told.every(times, durationText(period, periodMax, periodUnit))
}

function repeatText(repeat: TimingRepeat, prescribed = ''): string {
  const dayOf = (code: string) =>
    WEEKDAYS.includes(code) ? weekday.format(Date.UTC(2024, 0, 1 + WEEKDAYS.indexOf(code))) : code
  const offset = repeat.offset ? `(${repeat.offset} min)` : ''
  const duration = durationText(repeat.duration, repeat.durationMax, repeat.durationUnit)
  const [count, length] = [countText(repeat.count, repeat.countMax), lengthText(repeat.boundsDuration)]
  return joinTexts([
    frequencyText(repeat, prescribed),
    ...listOf(repeat.dayOfWeek).map(dayOf),
    ...listOf(repeat.timeOfDay).map((time) => time.replace(/(?<=^\d\d:\d\d):00$/, '')),
    ...listOf(repeat.when).map((code) => `${termOf(told.when, code)} ${offset}`.trim()),
    !repeat.when && offset,
    duration && (isWholeCourse(repeat) ? told.over(duration) : told.each(duration)),
    // A unit without a period, as in HL7's own IPS examples, leaves open whether the count is for each day or in all.
    count && (repeat.periodUnit && !repeat.period ? told.unclear(count) : told.total(count)),
    length && told.over(length),
    repeat.boundsRange && told.over(rangeText(repeat.boundsRange)),
    periodText(repeat.boundsPeriod),
  ])
}

function timingText({ repeat, code, event }: Timing = {}, prescribed = ''): string {
  const abbreviated = codesOf(code).flatMap((one) => ABBREVIATIONS.get(one) ?? [])[0]
  const [structured, named] = [repeatText(repeat ?? {}, prescribed), abbreviated && repeatText(abbreviated)]
  const isRepeated = named !== undefined && structured.split(', ').includes(named)
  const own = abbreviated ? [!isRepeated && named, code?.text] : [conceptText(code)]
  return joinTexts([...own, structured, ...listOf(event).map(momentText)])
}

function amountText(amount: DosageDoseAndRate & { dose?: Quantity }): string {
  const { doseQuantity, dose, doseRange, rateQuantity, rateRange, rateRatio, type } = amount
  const rates = [quantityText(rateQuantity), rangeText(rateRange), ratioText(rateRatio)]
  const text = joinTexts([quantityText(doseQuantity ?? dose), rangeText(doseRange), ...rates], ' · ')
  return type && !codesOf(type).includes('ordered') ? `${text} (${conceptText(type)})` : text
}

/** Give both the prescriber's text and the structured dose, because either can say what the other leaves out. */
export function dosageText(dosage: Dosage & MedicationAdministrationDosage): string {
  const reason = conceptText(dosage.asNeededCodeableConcept)
  const [single, lifetime] = [quantityText(dosage.maxDosePerAdministration), quantityText(dosage.maxDosePerLifetime)]
  const limits = [
    ratioText(dosage.maxDosePerPeriod),
    single && told.perDose(single),
    lifetime && told.perLife(lifetime),
  ]
  const structured = [
    ...[dosage, ...listOf(dosage.doseAndRate)].map(amountText),
    timingText(dosage.timing, dosage.text),
    ...[dosage.route, dosage.site, dosage.method].map((one) => conceptText(one)),
    reason ? `${told.asNeeded} (${reason})` : dosage.asNeededBoolean && told.asNeeded,
    limits.some(Boolean) && told.most(shown.list(limits.filter(Boolean))),
  ]
  const instructions = [conceptText(dosage.additionalInstruction), dosage.patientInstruction]
  return joinTexts([dosage.text, joinTexts(structured, ' · '), ...instructions], '\n')
}

/** Number the steps that follow each other, and join those that are taken together with "and". */
export function dosagesText(dosages: readonly Dosage[]): string {
  const steps = stepsOf(dosages)
  const linesOf = (together: Dosage[]) => {
    const text = together.map((one) => dosageText(one) || clinicalWords.notStated).join(`\n${told.and} `)
    const number = together[0]!.sequence
    if (steps.length === 1 && (number ?? 1) <= 1) return text
    return number === undefined ? `• ${text}` : `${told.step(number)} ${text}`
  }
  return steps.map(linesOf).join('\n')
}
