/** Read a chart from an upstream FHIR server, through its hospital's gateway (p2pledger/gateway/portal_access.py). */

import { type Bytes, utf8 } from '../core/bytes'
import { unpack } from '../core/codec'
import { Unavailable } from '../core/errors'
import { bytes, number, row } from '../core/rows'
import { LOINC, codesIn } from './codes'
import { type Json, codesOf, listOf } from './fhir'
import { type Found, PrioritySearch } from './gateway-priorities'
import { SECTIONS, SELECTORS, type Section } from './sections'
import { type Coverage, type Page, type Source, type SourceRecord, type Wanted, serverOf } from './source'

export interface Answer { status: number; body: Json }
/** Run a read or search, given relative to the gateway's base URL. */
export type Get = (target: string) => Promise<Answer>

/** A search that has not been read to its end. */
interface Search {
  type: string
  query: string
  /** The search parameter for the clinical date. */
  date?: string
  /** The times in milliseconds that this search is limited to, or `undated`. */
  period?: readonly [from: number, to: number] | 'undated'
  /** The query of the next page. */
  next?: string
  isRestarted?: boolean
}

const DAY_MS = 86_400_000
const PAGE_MAX = 200
/** How many days ago the periods start into which an oversized search is first divided. */
const AGES = [7, 30, 120, 365, 730, 1461, 2922, 5844]
const search = (type: string, date?: string, query = ''): Search => ({ type, date, query })
const withDrug = (type: string, date: string) => search(type, date, `_include=${type}:medication`)
const SUMMARIES = search('DocumentReference', 'date', `type=${encodeURIComponent(codesIn('summaryLoinc').map((code) => `${LOINC}|${code}`).join())}`)
const SEARCHES: Record<Section, Search[]> = {
  patient: [search('Patient')],
  allergies: [search('AllergyIntolerance', 'date')],
  medicines: [withDrug('MedicationRequest', 'authoredon'), withDrug('MedicationStatement', 'effective')],
  drugs: [],
  problems: [search('Condition', 'recorded-date')],
  alerts: [],
  latest: [],
  results: [search('Observation', 'date', 'category:not=vital-signs')],
  vitals: [search('Observation', 'date', 'category=vital-signs')],
  letters: [search('DocumentReference', 'date'), search('DiagnosticReport', 'date'), search('Composition', 'date'), search('ImagingStudy', 'started')],
  doses: [withDrug('MedicationAdministration', 'effective-time'), withDrug('MedicationDispense', 'whenhandedover')],
  vaccinations: [search('Immunization', 'date')],
  visits: [search('Encounter', 'date'), search('Procedure', 'date'), search('ServiceRequest', 'authored')],
  other: [search('Flag'), search('CarePlan'), search('Goal'), search('Device')],
  family: [search('FamilyMemberHistory'), search('RelatedPerson')],
  billing: [search('Coverage'), search('Claim', 'created'), search('ExplanationOfBenefit', 'created')],
}

export function readAnswer(data: Bytes): Answer {
  const [status, body] = row(unpack(data))
  return { status: number(status), body: bytes(body).length ? JSON.parse(new TextDecoder().decode(bytes(body))) : null }
}

export const resourcesOf = (bundle: Json): Json[] => listOf(bundle?.entry).flatMap((one) => one.resource ?? [])
export const nextOf = (bundle: Json): string | undefined => listOf(bundle?.link).find((one) => one.relation === 'next')?.url.split('?')[1]
export const isWarning = (resource: Json) => resource.resourceType === 'OperationOutcome' && listOf(resource.issue).some((one) => one.severity !== 'information')
export const serverIn = (bundle: Json) => serverOf(bundle?.entry?.[0]?.fullUrl)
export const recordOf = (resource: Json, server?: string): SourceRecord => ({ server, key: `${resource.resourceType}/${resource.id}`, mediaType: 'application/fhir+json', data: utf8(JSON.stringify(resource)) })

export const typesOf = (section: Section): string[] => (section === 'drugs' ? ['Medication'] : SEARCHES[section].map((one) => one.type))
const placeOf = (section: Section) => (section === 'latest' ? SECTIONS.indexOf('vitals') + 0.5 : SECTIONS.indexOf(section))

/** Divide a search that finds more than the gateway's limit into periods, newest first. Empty if that is impossible. */
function divide(whole: Search): Search[] {
  if (!whole.date || whole.period === 'undated') return []
  const between = (edges: number[]) => edges.slice(1).map((from, at): Search => ({ ...whole, period: [from, edges[at]!] }))
  if (!whole.period) return [...between([Infinity, ...AGES.map((days) => Date.now() - days * DAY_MS), -Infinity]), { ...whole, period: 'undated' }]
  const [from, to] = whole.period
  const end = Math.min(to, Date.now())
  const step = (end - Math.max(from, Date.UTC(1900))) / 4
  return step < 60_000 ? [] : between([to, end - step, end - 2 * step, end - 3 * step, from])
}

function periodQuery({ date, period }: Search): string[] {
  if (period === 'undated') return [`${date}:missing=true`]
  return (period ?? []).flatMap((ms, at) => (Number.isFinite(ms) ? `${date}=${at ? 'lt' : 'ge'}${new Date(ms).toISOString().slice(0, 19)}Z` : []))
}

export class GatewaySource implements Source {
  /** For each section and resource type, the searches that are left, newest first. */
  private readonly left = new Map<Section, Search[][]>()
  private readonly delivered = new Set<string>()
  private readonly results = new Map<string, Json>()
  private readonly searched = new Set<Section>()

  /** `patient` is the FHIR id, or null if patients read their own chart. */
  constructor(readonly name: string, private readonly get: Get, private readonly patient: string | null, readonly coverage: (section: Section) => Coverage) {}

  /**
   * A section that fails does not keep the later ones from loading. The first failure is thrown at the end.
   * `withLatest` are results or vital signs that get only what the search for the latest values finds, if that works.
   */
  async *load(wanted: Wanted, withLatest: Wanted = []): AsyncGenerator<Page> {
    const failures: unknown[] = []
    // The newest results tell which tests the search for the latest values can leave out.
    for (const { section, count } of wanted.toSorted((a, b) => placeOf(a.section) - placeOf(b.section))) {
      try {
        if (section === 'latest') yield* this.latestPages(withLatest)
        else yield section === 'alerts' ? this.priorityPage(section, await this.priorities.alerts()) : await this.page(section, count)
      } catch (error) {
        failures.push(error)
      }
    }
    if (failures.length) throw failures[0]
  }

  /** Sections that were never searched are left out. */
  renew(wanted: Wanted): AsyncGenerator<Page> {
    this.restart()
    return this.load(wanted.filter((one) => this.wasSearched(one.section)))
  }

  /** Forget how far each section was read. */
  restart(): void {
    this.left.clear()
    this.delivered.clear()
    this.results.clear()
  }

  wasSearched(section: Section): boolean {
    return this.searched.has(section)
  }

  async binary(id: string): Promise<SourceRecord | null> {
    // Charts in a vault can have files with the same id. The gateway's link may have named the chart already.
    const chart = this.patient === null || id.includes('?') ? '' : `?patient=${encodeURIComponent(this.patient)}`
    const { status, body } = await this.get(`Binary/${id}${chart}`)
    if ([403, 404, 413].includes(status)) return null // 413: too large for the portal.
    if (status !== 200) throw new Unavailable(`the gateway answered with status ${status}`)
    return recordOf(body)
  }

  private get priorities(): PrioritySearch {
    return new PrioritySearch(this.get, this.patient)
  }

  private async *latestPages(withLatest: Wanted): AsyncGenerator<Page> {
    const isRead = (one: Section) => this.left.get(one)?.every((queue) => !queue.length)
    const found = isRead('results') && isRead('vitals') ? null : await this.priorities.latest(this.results.values())
    if (withLatest.length && found?.hasMore && !found.bundles.length) {
      // The server cannot sort or list all results at once. A section's own search has ways around that.
      return yield* this.load([...withLatest, { section: 'latest', count: 0 }])
    }
    yield this.priorityPage('latest', found)
    for (const { section } of withLatest) {
      yield { section, records: [], coverage: found?.isDenied ? 'none' : this.coverage(section), hasMore: !found?.hasAll, hasGaps: found?.hasGaps }
    }
  }

  private priorityPage(section: Section, found: Found | null): Page {
    const records = (found?.bundles ?? []).flatMap((bundle) => resourcesOf(bundle).map((one) => recordOf(one, serverIn(bundle))))
    this.searched.add(section)
    return { section, records, coverage: found?.isDenied ? 'none' : this.coverage(section), hasMore: found?.hasMore ?? false, hasGaps: found?.hasGaps }
  }

  private async page(section: Section, count: number): Promise<Page> {
    // Work on a copy, so that a failure loses nothing.
    const queues = structuredClone(this.left.get(section) ?? SEARCHES[section].map((one) => [one]))
    const page: Page = { section, records: [], coverage: this.coverage(section), hasMore: false }
    for (const queue of queues) {
      for (let found = 0; queue.length && found < count; ) found += await this.step(queue, count, page)
    }
    // The newest summary counts however many letters have followed it.
    if (section === 'letters' && !this.left.has(section) && queues[0]!.length) await this.step([SUMMARIES], 1, page)
    this.left.set(section, queues.map((queue) => queue.map((one) => ({ ...one, isRestarted: false }))))
    this.searched.add(section)
    for (const { key } of page.records) this.delivered.add(key)
    return { ...page, hasMore: queues.some((queue) => queue.length) }
  }

  /** Run the first search of the queue, put back what is left of it, and return how many of the newest records it found. */
  private async step(queue: Search[], count: number, page: Page): Promise<number> {
    const current = queue.shift()!
    const { status, body } = await this.get(`${current.type}?${current.next ?? this.queryOf(current, count)}`)
    if (status !== 200) {
      queue.unshift(...this.recover(current, { status, body }, page))
      return 0
    }
    const resources = resourcesOf(body)
    const matches = resources.filter((one) => one.resourceType === current.type && (page.section !== 'results' || !codesOf(one.category).includes('vital-signs')))
    page.records.push(...[...matches, ...resources.filter((one) => one.resourceType === 'Medication')].map((one) => recordOf(one, serverIn(body))))
    page.hasGaps ||= resources.some(isWarning)
    for (const one of current.type === 'Observation' && current.date ? matches : []) this.results.set(one.id, one)
    const next = nextOf(body)
    if (next) queue.unshift({ ...current, next })
    // Unsorted results must be read to the end, or the newest could be missing.
    return current.date ? matches.filter((one) => !this.delivered.has(`${one.resourceType}/${one.id}`)).length : 0
  }

  /** Note on the page what a refusal means, and return the searches to try instead. */
  private recover(refused: Search, { status, body }: Answer, page: Page): Search[] {
    const code = body?.issue?.[0]?.code
    if (status === 204) return [] // The upstream server has no chart of this patient.
    if (status === 403 && this.patient) {
      page.coverage = 'none'
      return []
    }
    if (status === 401 || status === 429 || status >= 500) throw new Unavailable(`the gateway answered with status ${status}`)
    if (refused.next) {
      // The link has expired. Start again, and skip what was read before.
      if (refused.isRestarted) throw new Unavailable('the results keep changing while they are being read')
      return [{ ...refused, next: undefined, isRestarted: true }]
    }
    if (status === 404 && code === 'not-supported' && SEARCHES[page.section][0]!.type !== refused.type) return [] // The server has no such type.
    // Not every server can sort, or exclude a category.
    const simpler = refused.date && !refused.period ? [{ ...refused, date: undefined, query: refused.query.includes(':not') ? '' : refused.query }] : []
    const instead = code === 'too-costly' ? divide(refused) : simpler
    if (!instead.length) page.hasGaps = true
    return instead
  }

  private queryOf(current: Search, count: number): string {
    const whose = this.patient && `${current.type === 'Patient' ? '_id' : 'patient'}=${encodeURIComponent(this.patient)}`
    const size = Math.min(Math.max(count, 50), PAGE_MAX)
    return [whose, current.query, ...periodQuery(current), current.date && `_sort=-${current.date}`, `_count=${size}`, '_total=none'].filter(Boolean).join('&')
  }
}

/** Return the weakest coverage among a section's classes. */
export const staffCoverage = (byClass: Record<string, Coverage>) => (section: Section): Coverage => {
  const levels = SELECTORS[section].classes.map((one) => byClass[one])
  return levels.includes('none') ? 'none' : levels.every((one) => one === 'full') ? 'full' : 'limited'
}
