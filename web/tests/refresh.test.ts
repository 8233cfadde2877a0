import { describe, expect, test, vi } from 'vitest'
import { Chart } from '../src/clinical/chart.svelte'
import { type Page, type Source, type SourceRecord, type Wanted } from '../src/clinical/source'
import { utf8 } from '../src/core/bytes'
import { RelayedRecords } from '../src/staff/relayed-records'

vi.hoisted(() => vi.stubGlobal('navigator', { languages: ['en-GB'] }))

function allergy(id: string, text = id): SourceRecord {
  const data = utf8(JSON.stringify({ resourceType: 'AllergyIntolerance', id, code: { text } }))
  return { key: `AllergyIntolerance/${id}`, mediaType: 'application/fhir+json', data }
}

/** A hospital that has only allergies. `page` is what it sends next. */
class Hospital implements Source {
  isWatched = false
  page: Partial<Page> | Error

  constructor(
    readonly name: string,
    ...records: SourceRecord[]
  ) {
    this.page = { records }
  }

  binary = async () => null
  renew = (wanted: Wanted) => this.load(wanted)

  async *load(wanted: Wanted): AsyncGenerator<Page> {
    if (this.page instanceof Error) throw this.page
    for (const { section } of wanted) {
      yield { section, records: [], coverage: 'full', hasMore: false, ...(section === 'allergies' && this.page) }
    }
  }
}

async function opened(...sources: Source[]): Promise<Chart> {
  vi.useFakeTimers({ now: 1000, toFake: ['Date'] })
  const chart = new Chart()
  await Promise.all(sources.map((one) => chart.add(one)))
  vi.setSystemTime(2000)
  return chart
}

const rows = (chart: Chart) => chart.entries.map((one) => `${one.title} at ${one.source.name}`).sort()

describe('refreshing', () => {
  test('adds new records, replaces changed ones, drops those that have gone, and moves the time on', async () => {
    const city = new Hospital('City', allergy('1', 'Latex'), allergy('2', 'Nickel'))
    const chart = await opened(city)
    city.page = { records: [allergy('1', 'Natural rubber'), allergy('3', 'Iodine')] }
    await chart.refresh('watch')
    expect([rows(chart), chart.loadedMs]).toEqual([['Latex at City', 'Nickel at City'], 1000])
    await chart.refresh('asked')
    expect([rows(chart), chart.loadedMs]).toEqual([['Iodine at City', 'Natural rubber at City'], 2000])
  })

  test('a hospital that fails keeps its entries, and the chart keeps their age', async () => {
    const lake = new Hospital('Lake', allergy('Latex'))
    const chart = await opened(new Hospital('City'), lake)
    lake.page = new Error('down')
    await chart.refresh('asked')
    expect([rows(chart), chart.loadedMs, chart.feeds[1]!.staleTrouble]).toEqual([['Latex at Lake'], 1000, lake.page])
  })

  test('records that wait for an emergency access leave the section incomplete, and lose nothing', async () => {
    const city = new Hospital('City', allergy('Latex'))
    const chart = await opened(city)
    city.page = { records: [allergy('Iodine')], hasUnopened: true }
    city.isWatched = true
    await chart.refresh('watch')
    expect(rows(chart)).toEqual(['Iodine at City', 'Latex at City'])
    expect([chart.status('allergies').failed, chart.loadedMs]).toEqual([['City'], 1000])

    const renew = vi.spyOn(city, 'renew')
    city.page = { records: [allergy('Abacavir')] }
    await Promise.all([chart.refresh('asked'), chart.refresh('asked')])
    expect(renew.mock.calls).toEqual([[expect.anything(), true]])
    expect([chart.incomplete, chart.loadedMs]).toEqual([[], 2000])
  })
})

test('a hospital whose newest entries are not loaded is told apart from one that has older ones', async () => {
  const [city, lake] = [new Hospital('City'), new Hospital('Lake')]
  city.page = { records: [allergy('Latex')], hasMore: true }
  lake.page = { hasMore: true }
  expect((await opened(city, lake)).status('allergies').unloaded).toEqual(['Lake'])
})

test('records that our gateway merges name their own hospital, once, and so does its failure', async () => {
  const relayed = new RelayedRecords([
    { id: '01', name: 'Lake' },
    { id: '02', name: 'Hill' },
  ])
  const provenance = {
    resourceType: 'Provenance',
    target: [{ reference: 'AllergyIntolerance/at-lake.7' }],
    agent: [{ who: { identifier: { value: '01' } } }],
  }
  const outcome = { resourceType: 'OperationOutcome', issue: [{ diagnostics: 'Records of Hill may be missing.' }] }
  const get = relayed.watch(async () => ({
    status: 200,
    body: { entry: [provenance, outcome].map((resource) => ({ resource })) },
  }))
  const own = new Hospital('City', allergy('7', 'Latex'), allergy('at-lake.7', 'Iodine'))
  async function* search(wanted: Wanted) {
    await get('AllergyIntolerance')
    yield* own.load(wanted)
  }
  const chart = await opened({ name: 'City', binary: own.binary, load: (wanted) => relayed.attribute(search(wanted)) })
  expect([rows(chart), chart.incomplete, outcome.issue]).toEqual([['Iodine at Lake', 'Latex at City'], ['Hill'], []])
  await chart.add(new Hospital('Lake', allergy('7', 'Iodine')))
  expect(rows(chart)).toEqual(['Iodine at Lake', 'Latex at City'])
})
