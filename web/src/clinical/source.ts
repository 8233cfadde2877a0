/** What the clinical summary needs from a vault or a FHIR gateway. */

import { type Bytes, hex } from '../core/bytes'
import { type OwnRecord } from '../core/records'
import { type Section } from './sections'

/** Only with `full` does an empty section mean that nothing is recorded (p2pledger/records/wire/summary_wire.py). */
export type Coverage = 'full' | 'limited' | 'none'

export interface SourceRecord {
  /** Unique within its source. */
  key: string
  mediaType: string
  data: Bytes
  /** Set for a record from a vault. */
  stored?: OwnRecord
  /** The base URL of the gateway that found the record. */
  server?: string
  /** The hospital that keeps the record, if the source has it from another one. */
  hospital?: string
}

export interface Page {
  section: Section
  records: SourceRecord[]
  coverage: Coverage
  hasMore: boolean
  /** Whether records that the reader may see are missing, for example because a server failed. */
  hasGaps?: boolean
  /** Set on the alerts if they lack a record that may be an old letter which the summary would quote. */
  mayLackOlderLetters?: boolean
  /** Whether another page of this section follows in the same load. */
  isDeferred?: boolean
  /** The other hospitals that the source has asked in vain. */
  missing?: readonly string[]
  /** Set if a renewed page only adds to what is loaded: new records remain that need an emergency access. */
  hasUnopened?: boolean
}

export type Wanted = readonly { section: Section; count: number }[]

export interface Source {
  /** The hospital's name. */
  readonly name: string
  /** Yield the next records of each section, newest first. A source remembers how far it has read. */
  load(wanted: Wanted): AsyncIterable<Page>
  /** Yield the sections again from their newest records. `mayBreakGlass` allows a further emergency access. */
  renew?(wanted: Wanted, mayBreakGlass: boolean): AsyncIterable<Page>
  /** Whether renewing leaves nothing in the patient's log unless there are new records, so that it can be done unasked. */
  readonly isWatched?: boolean
  /** Whether it may bring records that another source of the same hospital has too. The chart shows those once. */
  readonly mayRepeat?: boolean
  /** Fetch the Binary resource that a document points to. Null if it is missing or not allowed. */
  binary(id: string): Promise<SourceRecord | null>
}

/** Return the base URL in an absolute reference such as `https://host/fhir/Binary/7`. */
export const serverOf = (reference = ''): string | undefined => /^(https?:\/\/.+)\/[^/]+\/[^/]+$/i.exec(reference.replace(/\/_history\/.*/, ''))?.[1]
/** Write a server's address as vaults do (p2pledger/health/fhir/identity.py). */
export const plainServer = (address: string): string => address.replace(/^https?:\/\/([^/]+)/i, (_, host: string) => host.toLowerCase())
/** Return the server that gave a record its id, or an empty text if that is unknown. */
export const originServerOf = ({ server, stored }: SourceRecord): string => (server === undefined ? (stored?.origin?.server ?? '') : plainServer(server))

/** Whether a record refers to another server than its own, where the same id means another letter. */
export function isExternal(reference: string, record: SourceRecord): boolean {
  const [own, named] = [originServerOf(record), serverOf(reference)]
  return own !== '' && !own.startsWith('from ') && named !== undefined && plainServer(named) !== own
}

/** Whether `target` only has the id that a reference in `record` names, because it came from another server. */
export function isFromAnotherServer(target: SourceRecord, reference: string, record: SourceRecord): boolean {
  const servers = [plainServer(serverOf(reference) ?? originServerOf(record)), originServerOf(target)]
  return servers.every((one) => one !== '' && !one.startsWith('from ')) && servers[0] !== servers[1]
}

export const recordKey = (batch: Bytes, index: number): string => `${hex(batch)}/${index}`
export const fromVault = (stored: OwnRecord): SourceRecord => ({ key: recordKey(stored.batch, stored.index), mediaType: stored.mediaType, data: stored.data, stored })
