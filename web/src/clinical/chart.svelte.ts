/** An open chart: the entries loaded so far from all sources, and what is known about the rest. It is never stored. */

import { type Entry, type Loaded, entryOf, newestFirst, resourceOf } from './entries'
import { OLDER_COUNT, SECTIONS, SELECTORS, type Section } from './sections'
import { type Coverage, type Page, type Source, type Wanted } from './source'

interface Progress { state: 'idle' | 'loading' | 'failed'; coverage?: Coverage; hasMore: boolean; hasGaps?: boolean }

export interface SectionStatus {
  isLoading: boolean
  hasMore: boolean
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
  private readonly drugs = new Map<string, unknown>()
  private queue = Promise.resolve()

  constructor(readonly source: Source, private readonly closed: AbortSignal) {}

  /** Loads run one after the other, because each may sign a transaction with the reader's next nonce. */
  load(asked: Wanted): Promise<void> {
    const wanted = asked.filter(({ section }) => this.progress[section].hasMore && this.progress[section].state !== 'loading')
    for (const { section } of wanted) this.update(section, { state: 'loading' })
    return (this.queue = this.queue.then(() => (wanted.length && !this.closed.aborted ? this.read(wanted) : undefined)))
  }

  private async read(wanted: Wanted): Promise<void> {
    const waiting = new Set(wanted.map((one) => one.section))
    try {
      for await (const page of this.source.load(wanted)) {
        if (this.closed.aborted) return
        this.add(page)
        waiting.delete(page.section)
      }
    } catch (error) {
      this.trouble = error
    }
    for (const section of waiting) this.update(section, { state: 'failed' })
    if (SECTIONS.every((one) => this.progress[one].state !== 'failed')) this.trouble = null
  }

  private add({ section, records, coverage, hasMore, hasGaps }: Page): void {
    const known = new Set(this.entries.map((one) => one.record.key))
    const added = records.filter(({ key }) => !known.has(key) && known.add(key)).map((record): Loaded => {
      const resource = resourceOf(record)
      return { record, resource, source: this.source, section: resource?.resourceType === 'Medication' ? 'drugs' : section }
    })
    const drugs = added.filter((one) => one.section === 'drugs' && one.resource)
    for (const { resource } of drugs) {
      // A vault can hold records of two systems that use one id for different drugs. No name is safer than a wrong one.
      const isAmbiguous = this.drugs.has(resource.id) && JSON.stringify(this.drugs.get(resource.id)) !== JSON.stringify(resource)
      this.drugs.set(resource.id, isAmbiguous ? null : resource)
    }
    const describe = (one: Loaded) => entryOf(one, (id) => this.drugs.get(id))
    const earlier = this.entries.map((one) => (drugs.length && one.resource?.medicationReference ? describe(one) : one))
    this.entries = [...earlier, ...added.map(describe)]
    this.update(section, { state: 'idle', coverage, hasMore, hasGaps: hasGaps || this.progress[section].hasGaps })
  }

  private update(section: Section, change: Partial<Progress>): void {
    this.progress = { ...this.progress, [section]: { ...this.progress[section], ...change } }
  }
}

export class Chart {
  feeds = $state.raw<readonly Feed[]>([])
  /** Whether a hospital that may have records could not be asked. */
  lacksSources = $state(false)
  /** Newest first. */
  readonly entries = $derived(this.feeds.flatMap((one) => one.entries).sort(newestFirst))
  private readonly bySection = $derived(Map.groupBy(this.entries, (one) => one.section))
  private readonly closing = new AbortController()

  /** Add a source, and load the newest records of each section from it. */
  add(source: Source): Promise<void> {
    const feed = new Feed(source, this.closing.signal)
    this.feeds = [...this.feeds, feed]
    return feed.load(SECTIONS.map((section) => ({ section, count: SELECTORS[section].first })).filter((one) => one.count))
  }

  async loadOlder(sections: readonly Section[]): Promise<void> {
    const needsDrugs = sections.includes('medicines') || sections.includes('doses')
    const wanted = SECTIONS.filter((one) => sections.includes(one) || (one === 'drugs' && needsDrugs)).map((section) => ({ section, count: OLDER_COUNT }))
    await Promise.all(this.feeds.map((feed) => feed.load(wanted)))
  }

  retry = async (): Promise<void> => {
    const failedOf = (feed: Feed) => SECTIONS.filter((one) => feed.progress[one].state === 'failed')
    await Promise.all(this.feeds.map((feed) => feed.load(failedOf(feed).map((section) => ({ section, count: SELECTORS[section].first || OLDER_COUNT })))))
  }

  /** Stop loading, so that nothing more is requested for a chart that nobody looks at. */
  close(): void {
    this.closing.abort()
  }

  get hospitals(): string[] {
    return [...new Set(this.feeds.map((one) => one.source.name))]
  }

  get isLoading(): boolean {
    return SECTIONS.some((one) => this.status(one).isLoading)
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
    const failed = [...new Set(all.filter((one) => one.state === 'failed' || one.hasGaps).map((one) => one.name))]
    const isLoading = !all.length || all.some((one) => one.state === 'loading')
    const hasMore = all.some((one) => one.hasMore && one.state === 'idle')
    const isUncovered = all.some((one) => one.coverage === 'none')
    // A hospital that sends not even a Patient resource keeps the chart somewhere else.
    const isWhole = all.every(({ coverage, name }) => coverage === 'full' && this.of('patient').some((one) => one.source.name === name))
    const reasons = { loading: isLoading, failed: failed.length > 0, notLoaded: hasMore, notCovered: isUncovered, noneVisible: !isWhole || this.lacksSources }
    const emptiness = (Object.keys(reasons) as (keyof typeof reasons)[]).find((one) => reasons[one]) ?? 'noneRecorded'
    return { isLoading, hasMore, failed, emptiness, isUncovered }
  }
}
