/**
 * Resolve a reference within the record's own server or Bundle.
 *
 * An id means something only on the server that assigned it. If it is unclear which record is meant, none is returned,
 * because no name is safer than a wrong one.
 */

import type { FhirResource, Identifier, Reference } from 'fhir/r4'
import { equal } from '../core/bytes'
import { listOf } from './fhir'
import { type SourceRecord, originServerOf, plainServer, serverOf } from './source'

interface Located {
  record: SourceRecord
  resource: FhirResource | null
}
type TargetType = 'Medication' | 'Device' | 'Observation'
type Target<Type> = Extract<FhirResource, { resourceType: Type }>

const LITERAL = /(?:^|\/)([A-Z][A-Za-z]+\/[^/?]+)(?:\/_history\/[^/]+)?$/
const nameOf = (type: string, { system = '', value }: Identifier) => `${type}?${system}|${value}`

/** As `may_be_same_source` in p2pledger/health/fhir/identity.py. "from X" says where a record was made, not who gave its id. */
function mayBeSame(server: string, other: string): boolean {
  return !server || !other || server.startsWith('from ') !== other.startsWith('from ')
}

function isSameBatch({ stored }: SourceRecord, other: SourceRecord): boolean {
  return stored !== undefined && other.stored !== undefined && equal(stored.batch, other.stored.batch)
}

/** The records of one source, by the names under which others can refer to them. */
export class RecordIndex<T extends Located> {
  private readonly byName = new Map<string, T[]>()

  constructor(records: readonly T[] = []) {
    for (const one of records) this.add(one)
  }

  add(item: T): void {
    const { resource, record } = item
    const type = resource?.resourceType
    if (!resource || (type !== 'Medication' && type !== 'Device' && type !== 'Observation')) return
    const ids = [resource.id, record.stored?.origin?.name].flatMap((id) => (id ? `${type}/${id}` : []))
    const identifiers = listOf(resource.identifier).flatMap((one) => (one?.system ? nameOf(type, one) : []))
    for (const name of new Set([...ids, ...identifiers])) this.byName.set(name, [...this.named(name), item])
  }

  /** Return the resource that a reference means, which may be contained in the record that refers to it. */
  resolve<Type extends TargetType>(type: Type, reference: Reference | undefined, from: Located) {
    const address = reference?.reference ?? ''
    const contained = from.resource && 'contained' in from.resource ? listOf(from.resource.contained) : []
    const found = address.startsWith('#')
      ? contained.find((one) => one.id === address.slice(1))
      : this.find(type, reference, from)?.resource
    return found?.resourceType === type ? (found as Target<Type>) : undefined
  }

  /** Return the record of this type that a reference means. */
  find(type: TargetType, reference: Reference | undefined, from: Located): T | undefined {
    const candidates = this.candidates(type, reference, from.record).filter(
      (one) => one.resource?.resourceType === type,
    )
    const together = candidates.filter((one) => isSameBatch(from.record, one.record))
    const closest = together.length ? together : candidates
    return new Set(closest.map((one) => JSON.stringify(one.resource))).size === 1 ? closest[0] : undefined
  }

  private candidates(type: TargetType, reference: Reference | undefined, from: SourceRecord): T[] {
    const address = reference?.reference
    if (typeof address !== 'string') return reference?.identifier ? this.named(nameOf(type, reference.identifier)) : []
    const linked = from.stored?.origin?.links.get(address)
    if (!linked && address.startsWith('urn:uuid:')) return this.named(`${type}/${address.slice('urn:uuid:'.length)}`)
    const named = this.named(linked ?? LITERAL.exec(address)?.[1] ?? '')
    const on = (server: string) => named.filter((one) => originServerOf(one.record) === server)
    if (!linked && address.includes(':')) return serverOf(address) ? on(plainServer(serverOf(address)!)) : []
    const own = originServerOf(from)
    return on(own).length ? on(own) : named.filter((one) => mayBeSame(own, originServerOf(one.record)))
  }

  private named(name: string): T[] {
    return this.byName.get(name) ?? []
  }
}

/** Return whether a record's name depends on a Medication or a Device. */
export const refersToProduct = ({ resource }: Located): boolean =>
  resource !== null && ('medicationReference' in resource || resource.resourceType === 'DeviceUseStatement')
