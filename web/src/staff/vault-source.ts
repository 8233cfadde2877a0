/** A practitioner's source for the records in one hospital's vault. */

import { OLDER_COUNT, SELECTORS, type Section, sectionsBehind } from '../clinical/sections'
import { type Page, type Source, type SourceRecord, type Wanted, fromVault, recordKey } from '../clinical/source'
import { clinicalWords } from '../clinical/words'
import { type Value } from '../core/codec'
import { Explained } from '../core/errors'
import { type Origin } from '../core/origins'
import { bytes, number, row } from '../core/rows'
import { type Reader } from './conversation'
import { type EmergencyNote } from './emergency-notes'
import { ordinary } from './places'
import { type Access, type WindowContent, askFor } from './reading'
import { Declined } from './server'
import { openRecords } from './shares'
import { told } from './words'

/** What a vault reports besides records. `need` is a SignatureNeed of p2pledger/portal/staff/cosigners.py. */
export interface VaultListener {
  need(need: Value): void
  note(note: EmergencyNote): void
}

/** WINDOW_RECORDS_MAX of p2pledger/records/wire/summary_wire.py. */
const WINDOW_MAX = 1024

const keyOf = (ref: Value | undefined) => recordKey(bytes(row(ref)[0]), number(row(ref)[1]))

function windowOf(section: Section, skip: number, count: number, isWhole = false): Value {
  const { classes, types = [], isEssential = false, priority } = SELECTORS[section]
  return [priority ? [priority] : classes, types, skip, count, null, isEssential || isWhole]
}

export class VaultSource implements Source {
  readonly isWatched = true
  private readonly progress = new Map<Section, { count: number; hasMore: boolean }>()
  private readonly opened = new Map<string, SourceRecord>()
  /** The records that were allowed but could not be decrypted. Asking for them again would not help. */
  private readonly unreadable = new Set<string>()
  /** The records that were allowed but not sent, because their files are lost or altered. */
  private readonly damaged = new Set<string>()
  /** Those of them that were listed in their own sections, and not only as possible alerts or latest values. */
  private readonly placed = new Set<string>()
  private readonly origins = new Map<string, Origin>()
  /** A vault of release 0.3.0 finds no alerts or latest values. */
  private hasPriorities = true

  constructor(
    readonly name: string,
    private readonly reader: Reader,
    private readonly pid: string,
    private readonly listener: VaultListener,
  ) {}

  /**
   * All sections are requested together, so that opening a chart is usually one line in the patient's log. A vault that
   * must first decrypt a long chart defers the alerts and latest values, which are then requested by themselves.
   */
  async *load(wanted: Wanted): AsyncGenerator<Page> {
    const loaded = (section: Section) => this.progress.get(section)?.count ?? 0
    const asked = wanted.map(({ section, count }) => windowOf(section, loaded(section), count))
    const { windows, accesses } = await this.request(this.reader, asked)
    const denial = accesses.find((one) => one.denial)?.denial
    const isClosed = windows.every(
      (one, at) => !one.refs.length && (one.coverage === 'none' || SELECTORS[wanted[at]!.section].priority),
    )
    if (denial && isClosed && !this.progress.size) throw new Declined(403, told.charts.refused(denial))
    this.place(
      wanted.map((one) => one.section),
      windows,
    )
    const unfinished = wanted.map((one) => one.section).filter((_, at) => windows[at]!.hasMore)
    const isShort = (at: number) => windows[at]!.hasMore && windows[at]!.refs.length < wanted[at]!.count
    const priorities = wanted.filter((one) => SELECTORS[one.section].priority)
    const mayDefer = priorities.length < wanted.length
    const deferred = wanted.filter((one, at) => mayDefer && priorities.includes(one) && isShort(at))
    for (const [at, { section }] of wanted.entries()) {
      const { refs, hasMore, coverage } = windows[at]!
      const records = await this.open(accesses, refs)
      const isDeferred = deferred.includes(wanted[at]!)
      if (!isDeferred) this.progress.set(section, { count: loaded(section) + refs.length, hasMore })
      yield {
        section,
        records,
        coverage,
        hasMore,
        isDeferred,
        mayLackOlderLetters: this.hasUnplacedDamage(section, refs),
        hasGaps: records.length < refs.length || this.mayLack(section, unfinished),
      }
    }
    if (deferred.length) yield* this.load(deferred)
  }

  /**
   * List the sections again, which needs no access, and request only the records that are new. In an emergency, they
   * are requested under the reader's ordinary permission unless `mayBreakGlass`, because only a person may break the glass.
   */
  async *renew(wanted: Wanted, mayBreakGlass: boolean): AsyncGenerator<Page> {
    const sections = wanted.map((one) => one.section).filter((one) => this.countToRenew(one) > 0)
    const asked = sections.map((one) => windowOf(one, 0, this.countToRenew(one), true))
    const { windows } = await this.request(this.reader, asked, [])
    const isNew = (ref: Value) => ![this.opened, this.unreadable, this.damaged].some((one) => one.has(keyOf(ref)))
    const lacking = windows.flatMap((one) => one.refs).filter(isNew)
    const reader = this.reader.purpose === 'BTG' && !mayBreakGlass ? ordinary(this.reader) : this.reader
    const accesses = lacking.length ? (await this.request(reader, asked, lacking)).accesses : []
    this.place(sections, windows)
    const skipped = [...this.progress].filter(([one, { hasMore }]) => hasMore && !sections.includes(one))
    const unfinished = [...sections.filter((_, at) => windows[at]!.hasMore), ...skipped.map(([one]) => one)]
    for (const [at, section] of sections.entries()) {
      const { refs, hasMore, coverage } = windows[at]!
      const records = await this.open(accesses, refs)
      if (reader !== this.reader && refs.some(isNew)) {
        yield { section, records, coverage, hasMore, hasUnopened: true }
      } else {
        this.progress.set(section, { count: refs.length, hasMore })
        yield {
          section,
          records,
          coverage,
          hasMore,
          mayLackOlderLetters: this.hasUnplacedDamage(section, refs),
          hasGaps: records.length < refs.length || this.mayLack(section, unfinished),
        }
      }
    }
  }

  async binary(id: string): Promise<SourceRecord | null> {
    const { windows, accesses } = await this.request(this.reader, [
      [['other', 'document', 'report'], ['Binary'], 0, 1, id, true],
    ])
    if (windows[0]!.refs.some((ref) => this.damaged.has(keyOf(ref))))
      throw new Explained(clinicalWords.missing(this.name))
    return windows[0]!.hasMore ? null : ((await this.open(accesses, windows[0]!.refs))[0] ?? null)
  }

  /** A section that was read to its end gets room for new records. Any other would only reach further back. */
  private countToRenew(section: Section): number {
    const { count = 0, hasMore = true } = this.progress.get(section) ?? {}
    return Math.min(hasMore ? count : count + OLDER_COUNT, WINDOW_MAX)
  }

  /** Without the vault's help, alerts and latest values are complete only if the sections that have them are. */
  private mayLack(section: Section, unfinished: readonly Section[]): boolean {
    if (section === 'latest' && this.damaged.size) return true // The vault cannot tell a damaged result's test.
    return !this.hasPriorities && sectionsBehind(section).some((one) => unfinished.includes(one))
  }

  private place(sections: readonly Section[], windows: readonly WindowContent[]): void {
    const refs = sections.flatMap((one, at) => (SELECTORS[one].priority ? [] : windows[at]!.refs))
    for (const key of refs.map(keyOf)) if (this.damaged.has(key)) this.placed.add(key)
  }

  /** A vault lists with the alerts the old letters that the summary quotes, and any record that it cannot read. */
  private hasUnplacedDamage(section: Section, refs: readonly Value[]): boolean {
    return section === 'alerts' && refs.map(keyOf).some((key) => this.damaged.has(key) && !this.placed.has(key))
  }

  private async request(reader: Reader, windows: Value[], only?: Value[]) {
    const answer = await askFor(reader, { patient: this.pid, windows, only })
    if (reader === this.reader && answer.need) this.listener.need(answer.need)
    this.hasPriorities = answer.origins !== null
    for (const { ref, server, name, links } of answer.origins ?? []) {
      this.origins.set(recordKey(ref.batchId, ref.index), { server, name, links: new Map(links) })
    }
    answer.notes.forEach(this.listener.note)
    this.noteDamage(
      answer.accesses,
      answer.windows.flatMap((one) => one.refs),
    )
    return answer
  }

  private noteDamage(accesses: readonly Access[], listed: readonly Value[]): void {
    const keys = new Set(listed.map(keyOf)) // A request that finds nothing has a placeholder in its scope.
    for (const { scope, sealed } of accesses.filter((one) => !one.denial)) {
      for (const key of scope.map(keyOf)) if (keys.has(key)) this.damaged.add(key)
      for (const [ref] of sealed) this.damaged.delete(keyOf(ref))
    }
  }

  private async open(accesses: readonly Access[], refs: readonly Value[]): Promise<SourceRecord[]> {
    const keys = new Set(refs.map(keyOf))
    for (const access of accesses) {
      const sealed = access.sealed.filter(([ref]) => keys.has(keyOf(ref)) && !this.opened.has(keyOf(ref)))
      for await (const stored of openRecords(this.reader.ledger, this.reader.persona, { ...access, sealed })) {
        const record = fromVault({ ...stored, origin: this.origins.get(recordKey(stored.batch, stored.index)) })
        this.opened.set(record.key, record)
      }
      for (const [ref] of sealed) if (!this.opened.has(keyOf(ref))) this.unreadable.add(keyOf(ref))
    }
    return [...keys].flatMap((key) => this.opened.get(key) ?? [])
  }
}
