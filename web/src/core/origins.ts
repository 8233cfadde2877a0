/** Where the records of a batch came from, as its manifest notes it (p2pledger/records/manifest.py). */

import { text } from './rows'
import type { Manifest, ManifestEntry } from './wire/records'

/** What resolves a record's references, and references to it. The ledger does not prove it. */
export interface Origin {
  /** Empty if unknown. */
  server: string
  name: string | null
  /** The `Type/name` that each `urn:` reference means. */
  links: Map<string, string>
}

export function originsIn({ handles }: Manifest): (entry: ManifestEntry) => Origin {
  const names = handles.map(([, , name]) => text(name))
  const noted = (pattern: RegExp) => names.map((name) => pattern.exec(name)).filter((one) => one !== null)
  const servers = noted(/^From\/(\d+)-(\d+)\/(.+)/s)
  const links = Map.groupBy(noted(/^Refers\/(\d+)\/(urn:[^/]+)\/(.+)/s), (one) => Number(one[1]))
  return ({ index, resourceId }) => ({
    server: servers.find((one) => Number(one[1]) <= index && index <= Number(one[2]))?.[3] ?? '',
    name: resourceId,
    links: new Map(links.get(index)?.map((one) => [one[2]!, one[3]!])),
  })
}
