/** Read a patient's whole chart from a hospital's FHIR server, with the files that its documents point to. */

import { type Answer, type Get, GatewaySource, isWarning, nextOf, recordOf, resourcesOf } from '../../clinical/gateway'
import { OLDER_COUNT, SECTIONS } from '../../clinical/sections'
import { type SourceRecord, isExternal, serverOf } from '../../clinical/source'
import type { Bytes } from '../../core/bytes'
import { unpack } from '../../core/codec'
import { Unavailable } from '../../core/errors'
import { decodePortalAnswer } from '../../core/wire/rights'
import { parseExact } from './exact-json'
import { exactResourceOf, pointersIn } from './fhir-bundle'
import type { rightsWords } from './words'

/** Receives one source's records, and the reasons why it lacks others. */
export interface Collector {
  add(records: readonly SourceRecord[]): void
  lacks(why: keyof typeof rightsWords.gaps): void
}

interface Resource {
  resourceType: string
  id?: string
  link?: { type: string }[]
}

const PAGE = 200

export function exactAnswer(encoded: Bytes): Answer {
  const { status, body } = decodePortalAnswer(unpack(encoded))
  return { status, body: body.length ? parseExact(new TextDecoder().decode(body)) : null } as Answer
}

/** Read the pages of `$everything`. Return false if the gateway refuses one, or warns that records are missing. */
async function readEverything(get: Get, target: string, server: string | undefined, collector: Collector) {
  const [path, first] = target.split('?')
  let isWhole = true
  for (let query = first; query;) {
    const { status, body } = await get(`${path}?${query}`)
    if (status !== 200) return false
    const resources = resourcesOf(body) as Resource[]
    if (resources.some(isWarning)) isWhole = false
    collector.add(
      resources.filter((one) => one.resourceType !== 'OperationOutcome').map((one) => recordOf(one, server)),
    )
    query = nextOf(body)
  }
  return isWhole
}

/** Read the types that the summary knows. Their searches divide a chart that is too long for one. */
async function readSections(get: Get, collector: Collector): Promise<void> {
  const source = new GatewaySource('', get, null, () => 'full')
  const failures: unknown[] = []
  for (const section of SECTIONS)
    try {
      for (let hasMore = true; hasMore;) {
        hasMore = false
        for await (const page of source.load([{ section, count: OLDER_COUNT }])) {
          collector.add(page.records)
          hasMore = page.hasMore
        }
      }
    } catch (error) {
      failures.push(error) // The later sections may still be readable.
    }
  if (failures.length) throw failures[0]
}

function* binariesOf(resource: object, record: SourceRecord): Generator<string> {
  for (const [element, field] of pointersIn(resource)) {
    const address = element[field] as string
    const name = /(?:^|\/)(Binary\/[\w.-]+)(?:\/_history\/.*)?$/.exec(address)?.[1]
    if (name && !isExternal(address, record)) yield name
  }
}

/** `get` must keep the digits of decimals, as `parseExact` does. Throws Unavailable and ProofError. */
export async function collectWith(get: Get, collector: Collector): Promise<void> {
  const { status, body } = await get('Patient')
  if (status === 204) return // The hospital's server has no chart of this patient.
  const patients =
    status === 200 ? (resourcesOf(body) as Resource[]).filter((one) => one.resourceType === 'Patient') : []
  const patient = patients.find((one) => !one.link?.some(({ type }) => type === 'replaced-by')) ?? patients[0]
  if (!patient?.id) throw new Unavailable(`the gateway answered with status ${status}, and without the patient`)

  const server = serverOf(body?.entry?.[0]?.fullUrl)
  const known = new Set<string>()
  const files = new Set<string>()
  function accept(record: SourceRecord): boolean {
    const resource = exactResourceOf(record)
    for (const name of binariesOf(resource, record)) files.add(name)
    // A Binary can come without its data, for example if the file is too large for a carer's request.
    const lacksData = resource.resourceType === 'Binary' && !resource.data
    if (lacksData) files.add(record.key)
    if (lacksData || known.has(record.key)) return false
    known.add(record.key)
    return true
  }
  const once: Collector = { lacks: collector.lacks, add: (records) => collector.add(records.filter(accept)) }
  const everything = `Patient/${patient.id}/$everything?_count=${PAGE}`
  const isWhole = await readEverything(get, everything, server, once)
  // Advance directives come only by name, and not from a gateway of release 0.3.0.
  const hasDirectives = await readEverything(get, `${everything}&_type=Consent`, server, once)
  if (!isWhole || !hasDirectives) collector.lacks('partial')
  try {
    // A carer's search of a long chart is cut after the newest records, which would leave out an old allergy.
    if (!isWhole) await readSections(get, once)
  } finally {
    for (const name of [...files]) {
      const file = known.has(name) ? null : await get(name)
      if (file?.body?.data) once.add([recordOf(file.body, server)])
      else if (file) collector.lacks('files')
    }
  }
}
