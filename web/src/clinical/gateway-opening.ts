/**
 * Open a chart at a gateway with as few searches as possible, because in an emergency or at another member each search is
 * an access on the chain. One search has the essential sections and the alerts, one the results and vital signs, and one
 * the letters, which may hold allergies and critical results. The rest loads only on request.
 */

import type { FhirResource } from 'fhir/r4'
import { ALERT_FILTERS, ALERT_TYPES, mayBeAlert } from './gateway-priorities'
import { type GatewaySource, type Get, isWarning, nextOf, recordOf, resourcesOf, serverIn, typesOf } from './gateway'
import { SELECTORS, type Section } from './sections'
import type { Page, Source, Wanted } from './source'

interface Found {
  resources: FhirResource[]
  server?: string
}
/** Loads sections, or loads them again. */
type Read = (wanted: Wanted) => AsyncIterable<Page>

const WITH_ALERTS = [...ALERT_TYPES, 'Consent', ...Object.keys(ALERT_FILTERS)]
const TYPE_FILTERS = Object.entries(ALERT_FILTERS).map(
  ([type, filter]) => `_typeFilter=${encodeURIComponent(`${type}?${filter}`)}`,
)

const isPlain = (section: Section) => SELECTORS[section].isEssential === true && !SELECTORS[section].priority
const isMeasured = (section: Section) => section === 'results' || section === 'vitals'

class FewSearches {
  private isOpen = false
  /** Whether the gateway is known to refuse the search that has the alerts too. */
  private needsAlertsApart = false

  constructor(
    private readonly source: GatewaySource,
    private readonly get: Get,
    private readonly patient: string,
  ) {}

  async *load(wanted: Wanted): AsyncGenerator<Page> {
    yield* this.isOpen ? this.source.load(wanted) : this.open(wanted)
  }

  /** A section that was not searched by itself is read in the same way as at first. */
  async *renew(wanted: Wanted): AsyncGenerator<Page> {
    this.source.restart()
    yield* this.open(wanted)
  }

  private async *open(wanted: Wanted): AsyncGenerator<Page> {
    const together = await this.essentials(wanted.map((one) => one.section))
    this.isOpen = true
    yield* together
    const letters = wanted.filter((one) => one.section === 'letters')
    const left = wanted.filter(
      (one) => !letters.includes(one) && !together.some(({ section }) => section === one.section),
    )
    const isSearched = ({ section }: Wanted[number]) =>
      SELECTORS[section].isEssential || this.source.wasSearched(section)
    const unasked = left.filter((one) => !isSearched(one))
    yield* unasked.filter((one) => !isMeasured(one.section)).map(({ section }) => this.pageOf(section))
    yield* this.source.load(
      left.filter(isSearched),
      unasked.filter((one) => isMeasured(one.section)),
    )
    if (letters.length) yield* this.letters(letters)
  }

  /** One search suffices unless there are many letters. Then each type is searched for its newest. */
  private async *letters(wanted: Wanted): AsyncGenerator<Page> {
    if (this.source.wasSearched('letters')) return yield* this.source.load(wanted)
    // The gateway adds the Patient in any case, and that is a second access unless it was asked for.
    const { status, body } = await this.get(
      `Patient/${this.patient}/$everything?_type=Patient,${typesOf('letters').join()}&_count=50`,
    )
    const resources = resourcesOf(body)
    if (status !== 200 || nextOf(body) || resources.some(isWarning)) return yield* this.source.load(wanted)
    yield { ...this.pageOf('letters', { resources, server: serverIn(body) }), hasMore: false }
  }

  /** Return the pages of the sections that one search has given, which may be none. */
  private async essentials(sections: readonly Section[]): Promise<Page[]> {
    const plain = sections.filter(isPlain)
    const types = plain.flatMap(typesOf)
    if (sections.includes('alerts') && !this.needsAlertsApart) {
      const found = await this.everything([...types, ...WITH_ALERTS], TYPE_FILTERS)
      if (found) return [...plain, 'alerts' as const].map((one) => this.pageOf(one, found))
      this.needsAlertsApart = true
    }
    const found = types.length ? await this.everything(types) : null
    return found ? plain.map((one) => this.pageOf(one, found)) : []
  }

  /** Return null if the gateway cannot give all of these types at once. */
  private async everything(types: readonly string[], filters: readonly string[] = []): Promise<Found | null> {
    const found: Found = { resources: [] }
    let query: string | undefined = [`_type=${types.join()}`, ...filters, '_count=200'].join('&')
    while (query) {
      const { status, body } = await this.get(`Patient/${this.patient}/$everything?${query}`)
      if (status !== 200 || resourcesOf(body).some(isWarning)) return null
      found.resources.push(...resourcesOf(body))
      found.server ??= serverIn(body)
      query = nextOf(body)
    }
    return found
  }

  private pageOf(section: Section, { resources, server }: Found = { resources: [] }): Page {
    const belongs = (one: FhirResource) => {
      if (section === 'alerts') return WITH_ALERTS.includes(one.resourceType) && mayBeAlert(one)
      // The banner names the first Patient, and the chart may also have merged duplicates.
      const isDuplicate = one.resourceType === 'Patient' && one.id !== this.patient && !this.patient.startsWith('$')
      return typesOf(section).includes(one.resourceType) && !isDuplicate
    }
    return {
      section,
      records: resources.filter(belongs).map((one) => recordOf(one, server)),
      coverage: this.source.coverage(section) === 'full' ? 'full' : 'limited',
      hasMore: !SELECTORS[section].isEssential,
    }
  }
}

export function withFewSearches(source: GatewaySource, get: Get, patient: string): Source & { renew: Read } {
  const searches = new FewSearches(source, get, patient)
  return {
    name: source.name,
    load: (wanted) => searches.load(wanted),
    renew: (wanted) => searches.renew(wanted),
    binary: (id) => source.binary(id),
  }
}
