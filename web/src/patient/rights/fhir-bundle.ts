/**
 * Put a patient's records from all hospitals into one FHIR R4 Bundle of type `collection`.
 *
 * Ids are unique only on their own server, so each server gets its own base URL in `fullUrl`. A record is unchanged,
 * except that a reference which would not reach its target from there is replaced by the target's `fullUrl`.
 */

import { type SourceRecord, originServerOf, plainServer, serverOf } from '../../clinical/source'
import { type Bytes, joined, utf8 } from '../../core/bytes'
import { parseExact, stringifyExact } from './exact-json'

/** The records from one hospital's vault or gateway. */
export interface Holding {
  hospital: string
  records: SourceRecord[]
}

type JsonObject = Record<string, unknown>
interface Item {
  record: SourceRecord
  resource: JsonObject
  /** Empty if it is unknown which server gave the record its id. */
  server: string
  base: string
  fullUrl: string
}

const FHIR_ID = /^[A-Za-z0-9.-]{1,64}$/
const RELATIVE = /^[A-Z][A-Za-z]+\/[^/?]+$/
const SUBSETTED = { system: 'http://terminology.hl7.org/CodeSystem/v3-ObservationValue', code: 'SUBSETTED' }
const CUSTODIAN = { system: 'http://terminology.hl7.org/CodeSystem/provenance-participant-type', code: 'custodian' }

const isObject = (value: unknown): value is JsonObject => typeof value === 'object' && value !== null
const newUrn = () => `urn:uuid:${crypto.randomUUID()}`

function base64Of(data: Bytes): string {
  const pieces: string[] = []
  for (let at = 0; at < data.length; at += 8192) pieces.push(String.fromCharCode(...data.subarray(at, at + 8192)))
  return btoa(pieces.join(''))
}

/** Return a record as a resource. A file, or anything else that is not FHIR, becomes a Binary. */
export function exactResourceOf({ mediaType, data }: SourceRecord): JsonObject {
  try {
    const parsed = mediaType === 'application/fhir+json' ? parseExact(new TextDecoder().decode(data)) : null
    if (isObject(parsed) && typeof parsed.resourceType === 'string') return parsed
  } catch {
    // Its bytes are kept below.
  }
  return { resourceType: 'Binary', contentType: mediaType, ...(data.length > 0 && { data: base64Of(data) }) }
}

/** Yield each element that points to another resource, with the name of the field that holds the address. */
export function* pointersIn(value: unknown): Generator<[JsonObject, 'reference' | 'url']> {
  if (!isObject(value) || value.resourceType === 'Bundle') return // A Bundle's references stay inside it.
  if (typeof value.reference === 'string') yield [value, 'reference']
  if (typeof value.url === 'string' && /(^|\/)Binary\/|^urn:uuid:/.test(value.url)) yield [value, 'url']
  for (const inner of Object.values(value)) yield* pointersIn(inner)
}

/** Give each record its address. A vault has no URL, so its servers get names under the reserved domain `.invalid`. */
function itemsOf({ records }: Holding, position: number): Item[] {
  const servers: string[] = []
  const items = records.map((record) => {
    const resource = exactResourceOf(record)
    const server = originServerOf(record).replace(/^from .*/s, '')
    if (!servers.includes(server)) servers.push(server)
    const base = record.server ?? `https://source-${position + 1}.invalid/server-${servers.indexOf(server) + 1}`
    const hasId = typeof resource.id === 'string' && FHIR_ID.test(resource.id)
    return { record, resource, server, base, fullUrl: hasId ? `${base}/${resource.resourceType}/${resource.id}` : '' }
  })
  // Of two records with one address, neither gets it: a reference must not lead to the wrong drug.
  const sharing = Map.groupBy(items, (one) => one.fullUrl)
  return items.map((one) =>
    one.fullUrl && sharing.get(one.fullUrl)!.length === 1 ? one : { ...one, fullUrl: newUrn() },
  )
}

/** Return a function that finds the one record which an address in another record means. */
function resolverOf(items: readonly Item[]): (address: string, from: Item) => Item | undefined {
  const nameOf = ({ resource, record }: Item) => resource.id ?? record.stored?.origin?.name
  const byName = Map.groupBy(items, (one) => `${one.resource.resourceType}/${nameOf(one)}`)
  const byUrn = Map.groupBy(items, (one) => `urn:uuid:${one.resource.id}`)
  return (address, from) => {
    const named = serverOf(address)
    const name = from.record.stored?.origin?.links.get(address) ?? (named ? address.slice(named.length + 1) : address)
    const candidates = byName.get(name) ?? byUrn.get(address) ?? []
    const same = candidates.filter((one) => one.server === (named ? plainServer(named) : from.server))
    const found = same.length || named ? same : candidates.filter((one) => !one.server || !from.server)
    return found.length === 1 ? found[0] : undefined
  }
}

function link(items: readonly Item[]): void {
  const resolve = resolverOf(items)
  for (const item of items)
    for (const [element, field] of pointersIn(item.resource)) {
      const address = element[field] as string
      const absolute = RELATIVE.test(address) ? `${item.base}/${address}` : address
      const meant = resolve(address, item)?.fullUrl ?? absolute
      if (meant !== absolute || !item.fullUrl.startsWith(item.base)) element[field] = meant
    }
}

const provenanceOf = (hospital: string, items: readonly Item[], recorded: string): JsonObject => ({
  resourceType: 'Provenance',
  target: items.map((one) => ({ reference: one.fullUrl })),
  recorded,
  agent: [{ type: { coding: [CUSTODIAN] }, who: { type: 'Organization', display: hospital } }],
})

/** Return the Bundle's bytes. `gaps` are sentences about what is missing; they come first, in an OperationOutcome. */
export function bundleOf(holdings: readonly Holding[], gaps: readonly string[], now: Date): Bytes {
  const timestamp = now.toISOString()
  const issue = gaps.map((text) => ({ severity: 'warning', code: 'incomplete', details: { text } }))
  const entries: JsonObject[] = []
  if (gaps.length) entries.push({ fullUrl: newUrn(), resource: { resourceType: 'OperationOutcome', issue } })
  for (const [position, holding] of holdings.entries()) {
    const items = itemsOf(holding, position)
    link(items)
    for (const { fullUrl, resource } of items) entries.push({ fullUrl, resource })
    if (items.length) entries.push({ fullUrl: newUrn(), resource: provenanceOf(holding.hospital, items, timestamp) })
  }
  const meta = gaps.length ? { tag: [SUBSETTED] } : undefined
  const head = JSON.stringify({ resourceType: 'Bundle', meta, type: 'collection', timestamp })
  if (!entries.length) return utf8(head)
  // Entry by entry, because a whole chart can be longer than the longest string.
  const lines = entries.map((entry, at) => utf8(`${at ? ',' : ''}\n${stringifyExact(entry)}`))
  return joined([utf8(`${head.slice(0, -1)},"entry":[`), ...lines, utf8('\n]}\n')])
}
