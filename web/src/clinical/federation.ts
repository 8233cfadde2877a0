/** Search a gateway as if it were a FHIR server, for a reader who signs each access (p2pledger/service/http/federation_wire.py). */

import { type Bytes, fail, random } from '../core/bytes'
import { type Value, unpack } from '../core/codec'
import { boxOpener } from '../core/opening'
import { bytes, row, text } from '../core/rows'
import { SHARED_TYPES } from '../core/wire/shared-types'
import type { Answer, Get } from './gateway'

/** The fields of an AskChart of p2pledger/service/http/federation_wire.py. */
interface Search {
  types: string[]
  parameters: [string, string][]
  count: number | null
  /** If set, the page also has the drugs that its records refer to, and the access covers all results. */
  sort: string | null
  /** For a later page: the results that are left. */
  left?: string[]
}

interface Resource {
  resourceType: string
  id?: string
}

/** Stands for the patient, whose FHIR id at the other member we do not know. */
export const THE_PATIENT = '$this'
const PAGE_SIZE = 100
const NOT_SUPPORTED: Answer = { status: 400, body: null }

/** Have the chain allow a page for the key of `secret`, and return it encrypted. `base` is the gateway's URL. */
export type Exchange = (
  search: Search,
  names: string[] | null,
  secret: Bytes,
) => Promise<{ status: number; body: Bytes; base: string }>

/** Translate the target of a search or of `$everything`. Null for anything else. */
function searchOf(path: string, query: URLSearchParams): Search | null {
  if (path.endsWith('/$everything') && !query.has('_typeFilter')) {
    const types = (query.get('_type')?.split(',') ?? SHARED_TYPES).filter((one) => one !== 'Medication')
    // Letters can be large, so they come in pages.
    const count = types.includes('DiagnosticReport') ? Number(query.get('_count')) : null
    return { types, parameters: [], count, sort: '' }
  }
  if (!/^[A-Za-z]+$/.test(path)) return null
  const sort = query.has('_include') ? '' : null
  const isOurs = ([name, value]: [string, string]) =>
    value === THE_PATIENT || ['_count', '_include', '_total'].includes(name) || (name === '_sort' && sort !== null)
  const parameters = [...query].filter((one) => !isOurs(one))
  return { types: [path], parameters, count: Number(query.get('_count') ?? PAGE_SIZE), sort }
}

/** Return a function that runs FHIR searches on one patient's chart. Each is an access in that patient's log. */
export function federatedGateway(exchange: Exchange, parseJson: (json: string) => unknown = JSON.parse): Get {
  const laterPages: Search[] = []
  const parse = (data: Bytes) => parseJson(new TextDecoder().decode(data)) as Resource

  async function run(search: Search): Promise<Answer> {
    // The gateway encrypts a page to one key, however many accesses it takes.
    const secret = random(32)
    const { status, body, base } = await exchange(
      search,
      search.left?.slice(0, search.count ?? undefined) ?? null,
      secret,
    )
    if (status !== 200) return { status, body: body.length ? parse(body) : null }
    return bundle(search, unpack(boxOpener(secret)(body) ?? fail('a page that does not open')), base)
  }

  /** Turn a ChartPage into a searchset Bundle. */
  function bundle(search: Search, page: Value, base: string): Answer {
    const [records, listing, directory] = row(page).map(row)
    const resources = [...row(records![0]), ...directory!].map((one) => parse(bytes(one)))
    const entry = resources.map((resource) => ({
      fullUrl: `${base}/${resource.resourceType}/${resource.id}`,
      resource,
    }))
    const left = (search.left ?? listing!.map((one) => text(row(one)[0]))).slice(search.count ?? Infinity)
    const link = left.length ? [{ relation: 'next', url: `?_page=${laterPages.push({ ...search, left }) - 1}` }] : []
    return { status: 200, body: { resourceType: 'Bundle', entry, link } }
  }

  async function read(type: string, id: string): Promise<Answer> {
    const { status, body } = await run({ types: [type], parameters: [['_id', id]], count: null, sort: null })
    const resource: Resource | undefined = status === 200 ? body.entry[0]?.resource : undefined
    return resource?.resourceType === type ? { status, body: resource } : { status: 404, body: null }
  }

  return async (target) => {
    const [path = '', parameters] = target.split('?')
    const query = new URLSearchParams(parameters)
    if (path.startsWith('Binary/')) return read('Binary', path.slice('Binary/'.length))
    const search = query.has('_page') ? laterPages[Number(query.get('_page'))] : searchOf(path, query)
    return search ? run(search) : NOT_SUPPORTED
  }
}
