/** An open chart: the entries loaded so far from all sources, and what is known about the rest. It is never stored. */

import { equal } from '../core/bytes'
import { withContained } from './contained'
import { readDocument } from './document-sections'
import { type DocumentContent, QUOTING, type Quotation, documentsToRead, quotationsOf } from './documents'
import { type Entry, type Loaded, entryOf, newestFirst, resourceOf } from './entries'
import { RecordIndex, refersToProduct } from './references'
import { OLDER_COUNT, SECTIONS, SELECTORS, type Section, homeOf } from './sections'
import { type Coverage, type Page, type Source, type SourceRecord, type Wanted } from './source'

interface Progress { state: 'idle' | 'loading' | 'failed'; coverage?: Coverage; hasMore: boolean; hasGaps?: boolean; missing?: readonly string[]; hasUnopened?: boolean; mayLackOlderLetters?: boolean }

/** `watch` is the periodic check. `asked` is the reader's button, which in an emergency continues the emergency access. */
export type RefreshKind = 'watch' | 'asked'

export interface SectionStatus {
  isLoading: boolean
  hasMore: boolean
  /** The names of the sources from which not even the newest records are loaded yet. */
  unloaded: string[]
  /** The names of the sources from which records are missing because something failed. */
  failed: string[]
  /** What it means if the section has no entries. Only `noneRecorded` says that there are none. */
  emptiness: 'loading' | 'failed' | 'notLoaded' | 'notCovered' | 'noneVisible' | 'noneRecorded'
  /** Whether the reader's permission leaves out even ordinary records of this section. */
  isUncovered: boolean
}

/** What has been loaded from one source. */
class Feed {
  entries = $state.raw<Entry[]>([])
  progress = $state.raw(Object.fromEntries(SECTIONS.map((one) => [one, { state: 'idle', hasMore: true }])) as Record<Section, Progress>)
  trouble = $state.raw<unknown>(null)
  /** Why the last refresh has failed. The entries stay, and so does their time. */
  staleTrouble = $state.raw<unknown>(null)
  /** When the load began on which everything that is shown was last current. A file has no such time. */
  loadedMs = $state<number>()
  isRefreshing = $state(false)
  /** The documents that the summary quotes. Null for one that could not be read. */
  documents = $state.raw(new Map<SourceRecord, DocumentContent | null | undefined>())
  isReadingDocuments = $state(false)
  /** For each section: how many records were wanted so far, and the keys of those that came. */
  private readonly pages = new Map<Section, { count: number; keys: Set<string> }>()
  private readonly relayed = new Map<string, Source>()
  private isRemoved = false
  private queue = Promise.resolve()

  constructor(readonly source: Source, private readonly closed: AbortSignal) {}

  /** Loads run one after the other, because each may sign a transaction with the reader's next nonce. */
  load(asked: Wanted): Promise<void> {
    const wanted = asked.filter(({ section }) => this.progress[section].hasMore && this.progress[section].state !== 'loading')
    for (const { section } of wanted) this.update(section, { state: 'loading' })
    return (this.queue = this.queue.then(() => (wanted.length && !this.isClosed ? this.read(wanted) : undefined)))
  }

  /** Load again what was loaded. The entries stay in view meanwhile. */
  renew(kind: RefreshKind): Promise<void> {
    const isDue = kind === 'asked' || this.source.isWatched
    if (!isDue || !this.source.renew || !this.pages.size || (kind === 'watch' && this.isRefreshing)) return this.queue
    if (kind !== 'watch') this.isRefreshing = true
    return (this.queue = this.queue.then(() => this.reread(kind)))
  }

  /** The sections that the periodic check has left behind, because only a further emergency access could complete them. */
  get unopened(): Section[] {
    return SECTIONS.filter((one) => this.progress[one].hasUnopened)
  }

  remove(): void {
    this.isRemoved = true
  }

  private get isClosed(): boolean {
    return this.closed.aborted || this.isRemoved
  }

  private async reread(kind: RefreshKind): Promise<void> {
    if (this.isClosed) return
    const beganMs = Date.now()
    const isShown = (section: Section) => this.pages.get(section)!.keys.size > 0 || !this.progress[section].hasMore
    const wanted = [...this.pages].filter(([section]) => isShown(section)).map(([section, { count }]) => ({ section, count }))
    try {
      for await (const page of this.source.renew!(wanted, kind === 'asked')) {
        if (this.isClosed) return
        this.replace(page)
      }
      if (!this.unopened.length) this.loadedMs = beganMs
      if (kind === 'asked' || !this.unopened.length) this.staleTrouble = null
    } catch (error) {
      this.staleTrouble = error
    }
    await this.readDocuments(kind)
    if (kind !== 'watch') this.isRefreshing = false
  }

  /** Fetching a file is an access, which the periodic check must not make. It leaves such a document named as not read. */
  private async readDocuments(kind?: RefreshKind): Promise<void> {
    for (const entry of documentsToRead(this.entries)) {
      const [known, type] = [this.documents.get(entry.record), entry.resource?.resourceType]
      // A stored Composition refers to records that may have arrived or changed since.
      const isDue = !this.documents.has(entry.record) || type === 'Composition' || (known === null && kind === 'asked')
      if (!isDue || this.isClosed) continue
      this.isReadingDocuments ||= kind !== 'watch'
      const content = kind === 'watch' && type === 'DocumentReference' ? null : await readDocument(entry, this.entries).catch(() => null)
      this.documents = new Map(this.documents).set(entry.record, content)
    }
    this.isReadingDocuments = false
  }

  /** Put a section's new page in place of its old ones. Records that have not changed keep their entries. */
  private replace(page: Page): void {
    const { section, records, hasUnopened } = page
    const before = this.progress[section]
    if (!hasUnopened) this.pages.get(section)?.keys.clear()
    this.note(page, 0)
    const [current, data] = [[...this.pages.values()], new Map(records.map((one) => [one.key, one.data]))]
    this.keepOnly(({ record }) => current.some(({ keys }) => keys.has(record.key)) && equal(data.get(record.key) ?? record.data, record.data))
    this.add(page)
    this.update(section, hasUnopened ? { ...before, hasUnopened } : { state: before.state, hasGaps: page.hasGaps, missing: page.missing, hasUnopened })
  }

  private keepOnly(isKept: (entry: Entry) => boolean): void {
    this.entries = this.entries.filter(isKept)
  }

  private note({ section, records }: Page, count: number): void {
    const earlier = this.pages.get(section) ?? { count: 0, keys: new Set<string>() }
    for (const { key } of records) earlier.keys.add(key)
    this.pages.set(section, { ...earlier, count: earlier.count + count })
  }

  /** Return this source under the name of the hospital that keeps a record. */
  private sourceOf({ hospital: name }: SourceRecord): Source {
    const { source, relayed } = this
    if (name && !relayed.has(name)) relayed.set(name, { name, load: (wanted) => source.load(wanted), binary: (id) => source.binary(id) })
    return relayed.get(name ?? '') ?? source
  }

  private async read(wanted: Wanted): Promise<void> {
    const waiting = new Set(wanted.map((one) => one.section))
    const beganMs = Date.now()
    this.isReadingDocuments = waiting.has('letters')
    try {
      for await (const page of this.source.load(wanted)) {
        if (this.isClosed) return
        if (this.source.renew) this.loadedMs ??= beganMs
        this.note(page, wanted.find((one) => one.section === page.section)?.count ?? 0)
        this.add(page)
        if (!page.isDeferred) waiting.delete(page.section)
      }
    } catch (error) {
      this.trouble = error
    }
    for (const section of waiting) this.update(section, { state: 'failed' })
    if (SECTIONS.every((one) => this.progress[one].state !== 'failed')) this.trouble = null
    await this.readDocuments()
  }

  private add({ section, records, coverage, hasMore, hasGaps, isDeferred, mayLackOlderLetters, missing = [] }: Page): void {
    const known = new Set(this.entries.map((one) => one.record.key))
    const added = records.filter(({ key }) => !known.has(key) && known.add(key)).map((record): Loaded => {
      const resource = resourceOf(record)
      return { record, resource, source: this.sourceOf(record), section: homeOf(resource, section) }
    })
    const isProduct = ({ resource }: Loaded) => resource?.resourceType === 'Medication' || resource?.resourceType === 'Device'
    const products = new RecordIndex([...this.entries, ...added].filter(isProduct))
    const isOutdated = added.some(isProduct) ? refersToProduct : () => false
    this.entries = [...this.entries.map((one) => (isOutdated(one) ? entryOf(one, products) : one)), ...added.map((one) => entryOf(one, products))]
    this.update(section, { state: isDeferred ? 'loading' : 'idle', coverage, hasMore, mayLackOlderLetters: mayLackOlderLetters || this.progress[section].mayLackOlderLetters, hasGaps: hasGaps || this.progress[section].hasGaps, missing: [...(this.progress[section].missing ?? []), ...missing] })
  }

  private update(section: Section, change: Partial<Progress>): void {
    this.progress = { ...this.progress, [section]: { ...this.progress[section], ...change } }
  }
}

/** Return the entries of all feeds, except those that a duplicate's source repeats. */
function withoutRepeats(feeds: readonly Feed[]): Entry[] {
  const entries = feeds.filter((one) => !one.source.mayRepeat).flatMap((one) => one.entries)
  const nameOf = ({ source, record }: Entry) => `${source.name}/${record.key}`
  for (const feed of feeds.filter((one) => one.source.mayRepeat)) {
    const known = Map.groupBy(entries, nameOf)
    for (const entry of feed.entries) {
      if (!known.get(nameOf(entry))?.some((one) => equal(one.record.data, entry.record.data))) entries.push(entry)
    }
  }
  return entries
}

/** Leave out the records that a gateway has relayed from a hospital which has also sent them itself. */
function withoutCopies(entries: Entry[]): Entry[] {
  if (!entries.some((one) => one.record.hospital)) return entries
  const nameOf = ({ source, resource }: Entry) => `${source.name}/${resource?.resourceType}/${String(resource?.id).replace(/^at-[^.]+\./, '')}`
  const direct = new Set(entries.filter((one) => !one.record.hospital).map(nameOf))
  return entries.filter((one) => !one.record.hospital || !direct.has(nameOf(one)))
}

export class Chart {
  feeds = $state.raw<readonly Feed[]>([])
  /** Whether a hospital that may have records could not be asked. */
  lacksSources = $state(false)
  /** The hospitals that are still being asked whether they know the patient, and those that have not answered that. */
  pending = $state.raw<readonly string[]>([])
  unreached = $state.raw<readonly string[]>([])
  /** Asks those again that are not among the sources. */
  retryOthers?: () => Promise<void>
  /** Newest first. */
  readonly entries = $derived(withoutCopies(withoutRepeats(this.feeds)).flatMap(withContained).sort(newestFirst))
  private readonly bySection = $derived(Map.groupBy(this.entries, (one) => one.section))
  readonly hospitals = $derived([...new Set([...this.feeds, ...this.entries].map((one) => one.source.name))])
  private readonly closing = new AbortController()

  /** Add a source, and load the newest records of each section from it. */
  add(source: Source): Promise<void> {
    const feed = new Feed(source, this.closing.signal)
    this.feeds = [...this.feeds, feed]
    return feed.load(SECTIONS.map((section) => ({ section, count: SELECTORS[section].first })).filter((one) => one.count))
  }

  remove(source: Source): void {
    this.feeds.find((one) => one.source === source)?.remove()
    this.feeds = this.feeds.filter((one) => one.source !== source)
  }

  /** Bring the chart up to date. If the reader has asked for that, also try again whatever has failed. */
  async refresh(kind: RefreshKind): Promise<void> {
    if (kind === 'asked' && this.isRefreshing) return
    await Promise.all([...this.feeds.map((feed) => feed.renew(kind)), kind === 'asked' && this.retry()])
  }

  async loadOlder(sections: readonly Section[]): Promise<void> {
    const needsDrugs = sections.includes('medicines') || sections.includes('doses')
    const wanted = SECTIONS.filter((one) => sections.includes(one) || (one === 'drugs' && needsDrugs)).map((section) => ({ section, count: OLDER_COUNT }))
    await Promise.all(this.feeds.map((feed) => feed.load(wanted)))
  }

  retry = async (): Promise<void> => {
    const failedOf = (feed: Feed) => SECTIONS.filter((one) => feed.progress[one].state === 'failed')
    const loads = this.feeds.map((feed) => feed.load(failedOf(feed).map((section) => ({ section, count: SELECTORS[section].first || OLDER_COUNT }))))
    await Promise.all([...loads, this.retryOthers?.()])
  }

  /** Stop loading, so that nothing more is requested for a chart that nobody looks at. */
  close(): void {
    this.closing.abort()
  }

  /** The time of the source that was read longest ago. */
  get loadedMs(): number | undefined {
    const times = this.feeds.flatMap((one) => one.loadedMs ?? [])
    return times.length ? Math.min(...times) : undefined
  }

  get isRefreshing(): boolean {
    return this.feeds.some((one) => one.isRefreshing)
  }

  /** The hospitals whose first answer is not complete yet. */
  get awaited(): string[] {
    const isFirst = ({ state, coverage }: Progress) => state === 'loading' && !coverage
    const slow = this.feeds.filter((feed) => SECTIONS.some((one) => SELECTORS[one].first && isFirst(feed.progress[one])))
    return [...new Set([...this.pending, ...slow.map((one) => one.source.name)])]
  }

  /** The error of each hospital whose records could not be loaded. */
  get failures(): Map<string, unknown> {
    return new Map(this.feeds.filter((one) => one.trouble).map((one) => [one.source.name, one.trouble]))
  }

  /** The hospitals from which any section lacks records, because something has failed. */
  get incomplete(): string[] {
    return [...new Set(SECTIONS.flatMap((one) => this.status(one).failed))]
  }

  get isLoading(): boolean {
    return this.isReadingDocuments || SECTIONS.some((one) => this.status(one).isLoading)
  }

  get isReadingDocuments(): boolean {
    return this.feeds.some((one) => one.isReadingDocuments)
  }

  /** Return what documents add to a section. A record that has its own current row is not repeated. */
  quotations(name: Section): Quotation[] {
    if (!QUOTING.includes(name)) return []
    const contents = new Map(this.feeds.flatMap((one) => [...one.documents]))
    const listed = new Set(this.of(name).filter((one) => one.isCurrent).map((one) => one.record))
    return quotationsOf(this.of('letters'), name, (one) => contents.get(one.record)).flatMap((one) => {
      if (!one.section) return this.isReadingDocuments && !one.hasFailed ? [] : one
      const entries = one.section.entries.filter(({ record }) => !listed.has(record))
      return entries.length || !one.section.isResolved ? { ...one, section: { ...one.section, entries } } : []
    })
  }

  mayBeBornOn(date: string): boolean {
    const known = this.of('patient').map(({ resource }) => String((resource?.resourceType === 'Patient' && resource.birthDate) || ''))
    return !known.length || known.some((one) => one.startsWith(date) || date.startsWith(one))
  }

  /** Whether the permission may hide some records of the sections that it covers. */
  get isLimited(): boolean {
    return this.feeds.some((feed) => SECTIONS.some((one) => feed.progress[one].coverage === 'limited'))
  }

  of(section: Section): Entry[] {
    return this.bySection.get(section) ?? []
  }

  status(section: Section): SectionStatus {
    const all = this.feeds.map((feed) => ({ ...feed.progress[section], name: feed.source.name }))
    const broken = all.filter((one) => one.state === 'failed' || one.hasGaps || one.hasUnopened).map((one) => one.name)
    const lackingLetters = this.feeds.filter(({ progress }) => section === 'letters' && progress.letters.hasMore && progress.alerts.mayLackOlderLetters)
    const failed = [...new Set([...broken, ...lackingLetters.map((one) => one.source.name), ...all.flatMap((one) => one.missing ?? []), ...this.unreached])]
    const isLoading = (!all.length && !this.lacksSources) || this.pending.length > 0 || all.some((one) => one.state === 'loading')
    const hasMore = all.some((one) => one.hasMore && one.state === 'idle')
    const unloaded = this.feeds.filter((feed) => feed.progress[section].hasMore && feed.progress[section].state === 'idle' && !SELECTORS[section].priority && !feed.entries.some((one) => one.section === section)).map((feed) => feed.source.name)
    const isUncovered = all.some((one) => one.coverage === 'none')
    // A hospital that sends not even a Patient resource keeps the chart somewhere else.
    const isWhole = all.every(({ coverage, name }) => coverage === 'full' && this.of('patient').some((one) => one.source.name === name))
    const reasons = { loading: isLoading, failed: failed.length > 0, notLoaded: hasMore, notCovered: isUncovered, noneVisible: !isWhole || this.lacksSources }
    const emptiness = (Object.keys(reasons) as (keyof typeof reasons)[]).find((one) => reasons[one]) ?? 'noneRecorded'
    return { isLoading, hasMore, unloaded, failed, emptiness, isUncovered }
  }
}
