/** Search a FHIR server for what must not wait for "Load older entries": alerts, and the latest value of each test. */

import type { Bundle, FhirResource, Observation } from 'fhir/r4'
import { Unavailable } from '../core/errors'
import { alertKindOf } from './alerts'
import { LOINC, SNOMED, codesIn, isIn } from './codes'
import { listOf } from './fhir'
import type { Get } from './gateway'
import { otherSubjectOf } from './subjects'

export interface Found {
  /** The answers, each reduced to the entries that are wanted. */
  bundles: Bundle[]
  /** Whether a search was refused or came with a warning. */
  hasGaps: boolean
  /** Whether a search was given up before its end. */
  hasMore: boolean
  isDenied: boolean
  /** Whether the search for the latest values has read all earlier ones too. */
  hasAll?: boolean
}
interface Page {
  resources: FhirResource[]
  next?: string
}

const [SIZE, PAGES_MAX] = ['_count=200', 5]
/** Few enough for a URL, and for a request to another organisation's gateway. */
const EXCLUDED_MAX = 30
export const ALERT_TYPES = ['Flag', 'Device', 'DeviceUseStatement']
const DIRECTIVE_TYPES = [
  ...codesIn('directiveLoinc').map((code) => `${LOINC}|${code}`),
  ...codesIn('directiveSnomed').map((code) => `${SNOMED}|${code}`),
].join()
/** The types of which only few records are alerts, with the search that finds those. */
export const ALERT_FILTERS = {
  ServiceRequest: 'status=active',
  DocumentReference: `type=${encodeURIComponent(DIRECTIVE_TYPES)}`,
}

const isObservation = (resource: FhirResource): resource is Observation => resource.resourceType === 'Observation'

/** Return a default for a record whose shape cannot be read. */
function orElse<T>(read: () => T, otherwise: T): T {
  try {
    return read()
  } catch {
    return otherwise
  }
}

export const mayBeAlert = (one: FhirResource): boolean => orElse(() => alertKindOf(one) !== undefined, true)

/** Return the code by which a search can leave a test out, if this is a value of the patient's own. */
function tokenOf(result: Observation): string | undefined {
  const hasValue = Object.keys(result).some((name) => name.startsWith('value') || name === 'component')
  if (!hasValue || isIn('invalid', result.status) || otherSubjectOf(result)) return undefined
  const tokens = listOf(result.code?.coding).map(({ system = '', code = '' }) => `${system}|${code}`)
  return tokens.sort().find((one) => /^[^|,$\\]+\|[^|,$\\]+$/.test(one))
}

/** Return the most frequent codes among those whose latest values have certainly all been seen. */
function frequentIn(results: Iterable<Observation>): string[] {
  const timeOf = (one: Observation) =>
    Date.parse(one.effectiveDateTime ?? one.effectiveInstant ?? one.effectivePeriod?.start ?? '')
  const repeated = [...Map.groupBy(results, (one) => orElse(() => tokenOf(one), undefined))].filter(
    ([token, some]) => token && new Set(some.map(timeOf).filter(Number.isFinite)).size > 1,
  )
  return repeated
    .sort(([, a], [, b]) => b.length - a.length)
    .slice(0, EXCLUDED_MAX)
    .map(([token]) => token!)
}

/** The searches for one of the two sections. They throw Unavailable. */
export class PrioritySearch {
  private readonly found: Found = { bundles: [], hasGaps: false, hasMore: false, isDenied: false }

  /** `patient` is the FHIR id, or null if patients read their own chart. */
  constructor(
    private readonly get: Get,
    private readonly patient: string | null,
  ) {}

  async alerts(): Promise<Found> {
    const id = this.patient ?? (await this.ownId())
    const everything = `Patient/${id}/$everything`
    if (id && !(await this.alertsAt(everything, `_type=${ALERT_TYPES.join()},Consent&${SIZE}`))) {
      this.found.hasGaps = true // A gateway of release 0.3.0 serves no advance directives.
      await this.alertsAt(everything, `_type=${ALERT_TYPES.join()}&${SIZE}`)
    }
    for (const [type, filter] of id && !this.found.isDenied ? Object.entries(ALERT_FILTERS) : []) {
      const isRead = (await this.alertsAt(type, this.about(filter))) || (await this.alertsAt(type, this.about()))
      this.found.hasGaps ||= !isRead
    }
    return this.found
  }

  /** Search again and again without the tests that are frequent among the newest results, which are in `loaded`. */
  async latest(loaded: Iterable<Observation>): Promise<Found> {
    const seen = new Map(Array.from(loaded, (one) => [one.id, one]))
    let [excluded, mayExclude] = [frequentIn(seen.values()), true]
    let next: string | undefined
    for (let count = 0; count < PAGES_MAX; count++) {
      const filters = excluded.map((one) => `code:not=${encodeURIComponent(one)}`)
      const page = await this.page('Observation', next ?? this.about(...filters, '_sort=-date'), isObservation)
      if (!page && !excluded.length) break
      if (page && !page.next) return { ...this.found, hasAll: !excluded.length }
      mayExclude &&= page !== null
      const results = page?.resources.filter(isObservation) ?? []
      for (const one of results) seen.set(one.id, one)
      const frequent = mayExclude ? frequentIn(seen.values()) : []
      const added = frequent.filter((one) => !excluded.includes(one))
      const saved = results.filter((one) => added.includes(orElse(() => tokenOf(one), undefined) ?? ''))
      // Starting again reads the other results once more, so it must spare most of a page.
      if (!page || saved.length > results.length / 2) [excluded, next] = [frequent, undefined]
      else next = page.next
    }
    return { ...this.found, hasMore: true }
  }

  private async ownId(): Promise<string | undefined> {
    const page = await this.page('Patient', SIZE, () => false)
    this.found.hasGaps ||= page === null
    return page?.resources.find((one) => one.resourceType === 'Patient')?.id
  }

  private about(...filters: string[]): string {
    return [...listOf(this.patient).map((id) => `patient=${encodeURIComponent(id)}`), ...filters, SIZE].join('&')
  }

  /** Read a search to its end. Return false if the gateway cannot carry it out. */
  private async alertsAt(path: string, first: string): Promise<boolean> {
    let query: string | undefined = first
    for (let count = 0; query !== undefined && count < PAGES_MAX; count++) {
      const page = await this.page(path, query, mayBeAlert)
      if (!page) return false
      query = page.next
    }
    this.found.hasGaps ||= query !== undefined
    return true
  }

  /** Return null if the gateway cannot carry out the search. */
  private async page(path: string, query: string, isWanted: (one: FhirResource) => boolean): Promise<Page | null> {
    const { status, body } = await this.get(`${path}?${query}`)
    if (status === 401 || status === 429 || status >= 500) {
      throw new Unavailable(`the gateway answered with status ${status}`)
    }
    const isDenied = status === 403 && this.patient !== null
    this.found.isDenied ||= isDenied
    const hasNoSuchType = status === 404 && body?.issue?.[0]?.code === 'not-supported'
    if (status === 204 || isDenied || hasNoSuchType) return { resources: [] }
    if (status !== 200) return null
    const bundle: Bundle = body
    const entries = listOf(bundle.entry).filter((one) => one.resource)
    const resources = entries.map((one) => one.resource as FhirResource)
    const issues = resources.flatMap((one) => (one.resourceType === 'OperationOutcome' ? listOf(one.issue) : []))
    this.found.hasGaps ||= issues.some((one) => one.severity !== 'information')
    this.found.bundles.push({ ...bundle, entry: entries.filter((_, at) => isWanted(resources[at]!)) })
    const next = listOf(bundle.link).find((one) => one.relation === 'next')
    return { resources, next: next?.url.split('?')[1] }
  }
}
