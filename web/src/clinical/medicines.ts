/**
 * Describe prescriptions and statements, and reconcile those of all hospitals into one row for each drug.
 * Disagreements are shown, and never resolved. As in p2pledger/health/fhir/clinical/medicines.py.
 */

import type { Dosage, Medication, MedicationAdministration, MedicationDispense } from 'fhir/r4'
import { DAY_MS } from '../words'
import { isIn } from './codes'
import { type Order, dosagesOf } from './courses'
import { dosagesText } from './dosage'
import { drugIdentityOf, drugName, includesWords } from './drugs'
import type { Badge, Description, Entry } from './entries'
import { valuesAt } from './facts'
import { conceptText, listOf, spanOf, termOf } from './fhir'
import { isOrder } from './status'
import { clinicalWords } from './words'

export interface MedicineRow {
  /** The newest current record of the drug. */
  lead: Entry
  /** Its other current records, and the stops that may be newer than one of them. Newest first. */
  others: Entry[]
  /** What the others say against the lead. */
  badges: Badge[]
}
type MedicineRecord = Order | MedicationAdministration | MedicationDispense

const told = clinicalWords
const STATED = ['authoredOn', 'dateAsserted', 'effectiveDateTime', 'effectivePeriod.start']
const ENDS = ['effectivePeriod.end', 'dosageInstruction.timing.repeat.boundsPeriod.end']
const RECENT_MS = 90 * DAY_MS

export function describeMedicine(record: MedicineRecord, drug: Medication | undefined): Description {
  const display = record.medicationReference?.display ?? ''
  const title = conceptText(record.medicationCodeableConcept) || (drug && drugName(drug)) || display
  const badges: Badge[] = includesWords(title, display) ? [] : [{ text: told.alsoNamed(display), tone: 'warning' }]
  if (record.resourceType === 'MedicationRequest' && ['proposal', 'plan', 'option'].includes(record.intent)) {
    // US Core records a medicine that the patient takes at home as a reported plan.
    const isReported = record.intent === 'plan' && (record.reportedBoolean || record.reportedReference)
    const text = record.intent === 'plan' ? told.statuses.planned : told.statuses.proposed
    badges.push(isReported ? { text: told.reported, tone: '' } : { text, tone: 'warning' })
  }
  const dosages = isOrder(record)
    ? dosagesOf(record)
    : listOf<Dosage>(record.resourceType === 'MedicationDispense' ? record.dosageInstruction : record.dosage)
  return {
    title: title || told.unnamedDrug,
    detail: dosagesText(dosages) || told.notStated,
    badges,
    drug: drugIdentityOf(record, drug),
    product: drug,
  }
}

function byDrug(entries: readonly Entry[]): Entry[][] {
  const parents = new Map(entries.flatMap((one) => one.drug?.keys ?? []).map((key) => [key, key]))
  const rootOf = (key: string): string => (parents.get(key) === key ? key : rootOf(parents.get(key)!))
  for (const { keys, aliases } of entries.flatMap(({ drug }) => (drug?.keys.length ? drug : []))) {
    for (const key of [...keys, ...aliases.filter((one) => parents.has(one))]) {
      parents.set(rootOf(key), rootOf(keys[0]!))
    }
  }
  return [...Map.groupBy(entries, (one) => (one.drug?.keys.length ? rootOf(one.drug.keys[0]!) : one)).values()]
}

/** Return the start and end of the last date at these paths that is not in the future. */
function lastOf({ resource }: Entry, paths: readonly string[]): [start: number, end: number] {
  const spans = paths.flatMap((path) => valuesAt(resource, path)).map((date) => spanOf(String(date)))
  const past = spans.filter((one) => one !== undefined).filter(([start]) => start <= Date.now())
  return past.sort((a, b) => b[0] - a[0] || b[1] - a[1])[0] ?? [-Infinity, -Infinity]
}

const statusIn = ({ resource }: Entry): string => (isOrder(resource) ? resource.status : '')
const isForbidden = ({ resource }: Entry) => resource?.resourceType === 'MedicationRequest' && !!resource.doNotPerform

/** Return whether an ended record says that the drug is not taken. A completed prescription may just be used up. */
function isStop(entry: Entry): boolean {
  const isFinished = statusIn(entry) === 'completed' && entry.resource?.resourceType === 'MedicationStatement'
  return isFinished || isIn('halted', statusIn(entry))
}

/** Return whether a stop may have happened after a current record was written. */
function mayBeNewer(stop: Entry, current: Entry): boolean {
  const [writtenMs] = lastOf(current, STATED)
  const [statedMs, endedMs] = [lastOf(stop, STATED)[1], lastOf(stop, ENDS)[1]]
  if (statedMs > writtenMs || (statedMs === -Infinity && endedMs === -Infinity)) return true
  // A change of dose ends one prescription on the day that it starts the next.
  if (stop.source.name === current.source.name) return endedMs > writtenMs + DAY_MS
  const isDated = valuesAt(stop.resource, 'dateAsserted').length > 0 || statusIn(stop) === 'not-taken'
  if (isDated || endedMs > -Infinity) return endedMs > writtenMs
  // The record says when the drug was started, but not when it was stopped.
  return (spanOf(stop.resource?.meta?.lastUpdated)?.[1] ?? Infinity) > writtenMs
}

function disagreementsOf(lead: Entry, others: readonly Entry[]): Badge[] {
  const objectionOf = (one: Entry) => {
    if (one.isCurrent && isForbidden(one)) return told.doNotGive
    return !one.isCurrent || statusIn(one) === 'on-hold' ? termOf(told.statuses, statusIn(one)) : ''
  }
  // A stopped cream must not read as a stop of the tablets.
  const named = (one: Entry) => objectionOf(one) + (includesWords(lead.title, one.title) ? '' : ` (${one.title})`)
  const objections = new Set(others.filter((one) => ![objectionOf(lead), ''].includes(objectionOf(one))).map(named))
  if (objections.size) return Array.from(objections, (one) => ({ text: told.disagreement(one), tone: 'danger' }))
  const differs = (one: Entry) =>
    one.title !== lead.title || one.detail !== lead.detail || objectionOf(one) !== objectionOf(lead)
  return others.some(differs) ? [{ text: told.recordsDiffer, tone: 'warning' }] : []
}

function rowOf(records: readonly Entry[]): MedicineRow[] {
  const times = new Map(records.map((one) => [one, lastOf(one, STATED)[0]]))
  const sorted = records.toSorted((a, b) => times.get(b)! - times.get(a)! || 0)
  const current = sorted.filter((one) => one.isCurrent)
  const [lead] = current
  if (!lead) return []
  const isShown = (one: Entry) => one.isCurrent || (isStop(one) && current.some((other) => mayBeNewer(one, other)))
  const others = sorted.filter((one) => one !== lead && isShown(one))
  return [{ lead, others, badges: disagreementsOf(lead, others) }]
}

/** Return a row for each current drug, with the urgent ones first, and the ended records that no row shows. */
export function medicinesOf(entries: readonly Entry[]): { rows: MedicineRow[]; ended: Entry[] } {
  const isUrgent = (row: MedicineRow) => [...row.badges, ...row.lead.badges].some((one) => one.tone === 'danger')
  const rows = byDrug(entries).flatMap(rowOf)
  const shown = new Set(rows.flatMap((one) => [one.lead, ...one.others]))
  return { rows: rows.sort((a, b) => +isUrgent(b) - +isUrgent(a)), ended: entries.filter((one) => !shown.has(one)) }
}

/** A hospital's old prescriptions are left out, because many systems mark every finished one as stopped. */
function mayConcern(stop: Entry, current: Entry): boolean {
  const isOwnOrder = stop.source.name === current.source.name && stop.resource?.resourceType === 'MedicationRequest'
  const isOld = () => lastOf(stop, [...STATED, ...ENDS])[1] < Date.now() - RECENT_MS
  return isIn('halted', statusIn(stop)) && !(isOwnOrder && isOld()) && mayBeNewer(stop, current)
}

/** Return the newest stop of each drug that has no row, if it could be about a listed drug under another name. */
export function unmatchedStops(orders: readonly Entry[]): Entry[] {
  const current = orders.filter((one) => one.isCurrent)
  const unlisted = byDrug(orders).filter((some) => !some.some((one) => one.isCurrent))
  return unlisted.flatMap((some) => {
    const stops = some.filter((one) => current.some((other) => mayConcern(one, other)))
    return stops.sort((a, b) => lastOf(b, STATED)[0] - lastOf(a, STATED)[0] || 0).slice(0, 1)
  })
}

/** Return the newest dose or dispense of each drug that has no row, unless it is old. `doses` are newest first. */
export function unlistedDoses(orders: readonly Entry[], doses: readonly Entry[]): Entry[] {
  const isRunning = ({ resource }: Entry) => valuesAt(resource, 'status').includes('in-progress')
  const isRecent = (one: Entry) => !one.date || isRunning(one) || one.timeMs > Date.now() - RECENT_MS
  const recent = doses.filter((one) => one.isCurrent && isRecent(one))
  const groups = byDrug([...orders.filter((one) => one.isCurrent), ...recent])
  return groups.map(([first]) => first!).filter((one) => recent.includes(one))
}
