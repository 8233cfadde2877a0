/** Turn FHIR resources into the entries of a chart, as if hospitals had sent them. */

import type { FhirResource } from 'fhir/r4'
import { type Entry, entriesOf } from '../src/clinical/entries'
import type { Source, SourceRecord } from '../src/clinical/source'
import { utf8 } from '../src/core/bytes'

export const recordOf = (resource: object, more: Partial<SourceRecord> = {}): SourceRecord => ({
  key: JSON.stringify(resource),
  mediaType: 'application/fhir+json',
  data: utf8(JSON.stringify(resource)),
  ...more,
})

export function entriesFrom(hospital: string, records: readonly SourceRecord[]): Entry[] {
  const source: Source = { name: hospital, binary: async () => null, load: async function* () {} }
  const parse = (record: SourceRecord) => JSON.parse(new TextDecoder().decode(record.data)) as FhirResource
  return entriesOf(records.map((record) => ({ record, source, section: 'other', resource: parse(record) })))
}

export const described = (...resources: object[]): Entry[] =>
  entriesFrom(
    'A',
    resources.map((one) => recordOf(one)),
  )

/** Everything that an entry's row says, apart from its date. */
export const rowOf = ({ title, detail, badges, measurement }: Entry): string =>
  [title, detail, ...badges.map((one) => one.text), measurement?.range].filter(Boolean).join(' | ')
