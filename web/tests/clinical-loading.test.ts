/** From a FHIR server, alerts and the latest value of each test are loaded whatever their age. */

import { expect, test, vi } from 'vitest'
import { alertsOf } from '../src/clinical/alerts'
import { Chart } from '../src/clinical/chart.svelte'
import { completenessOf } from '../src/clinical/completeness'
import { type Get, GatewaySource } from '../src/clinical/gateway'
import { withFewSearches } from '../src/clinical/gateway-opening'
import { criticalOf, seriesOf } from '../src/clinical/series'

vi.hoisted(() => vi.stubGlobal('navigator', { languages: ['en-GB'] }))

const coded = (code: string) => ({ coding: [{ system: 'urn:tests', code }], text: code })
const result = (code: string, hour: number, more: object = {}) => ({
  resourceType: 'Observation',
  id: `${code}-${hour}`,
  code: coded(code),
  effectiveDateTime: new Date(Date.UTC(2026, 2, 1, -hour)).toISOString(),
  valueInteger: 1,
  ...more,
})
const GASES = Array.from({ length: 1200 }, (_, at) => result(`gas${at % 5}`, Math.floor(at / 5)))
const INR = result('INR', 500, { interpretation: [coded('HH')] })
const OTHERS = [
  { resourceType: 'Patient', id: 'p' },
  { resourceType: 'Consent', id: '1', status: 'active', category: [coded('dnr')] },
  { resourceType: 'Flag', id: '1', status: 'active', code: coded('Airway') },
  { resourceType: 'ServiceRequest', id: '1', status: 'active', doNotPerform: true, code: coded('Blood') },
]

/** A server that has these results, newest first, and refuses the searches that match a pattern. */
function serverOf(results: (typeof INR)[], refused = /^$/): { get: Get; asked: string[] } {
  const asked: string[] = []
  const get: Get = async (target) => {
    asked.push(target)
    if (refused.test(target)) return { status: 400, body: { issue: [{ code: 'not-supported' }] } }
    const [path, query] = [target.split('?')[0]!, new URLSearchParams(target.split('?')[1])]
    const types = query.get('_type')?.split(',') ?? [path]
    const wanted = results.filter((one) => !query.getAll('code:not').includes(`urn:tests|${one.code.text}`))
    const all = [...OTHERS, ...(query.has('category') ? [] : wanted)].filter((one) => types.includes(one.resourceType))
    const start = Number(query.get('start'))
    const end = start + Number(query.get('_count'))
    query.set('start', String(end))
    const link = end < all.length ? [{ relation: 'next', url: `?${query}` }] : []
    return { status: 200, body: { entry: all.slice(start, end).map((resource) => ({ resource })), link } }
  }
  return { get, asked }
}

async function chartOf(get: Get, reader: 'staff' | 'emergency' | 'patient' = 'staff'): Promise<Chart> {
  const [chart, source] = [new Chart(), new GatewaySource('A', get, reader === 'patient' ? null : 'p', () => 'full')]
  await chart.add(reader === 'emergency' ? withFewSearches(source, get, 'p') : source)
  return chart
}

const criticalIn = (chart: Chart) => seriesOf(chart.of('results')).flatMap(criticalOf)

test.each(['staff', 'emergency', 'patient'] as const)(
  'hourly blood gases hide no older value or alert: %s',
  async (reader) => {
    const { get, asked } = serverOf([...GASES, INR])
    const chart = await chartOf(get, reader)
    expect(criticalIn(chart).map((one) => one.title)).toEqual(['INR'])
    expect(alertsOf(chart.entries).warnings).toEqual(['dnr', 'Blood (Do not give or perform)', 'Airway'])
    expect(completenessOf(chart, 'alerts').emptiness).toBe('noneRecorded')
    expect(completenessOf(chart, 'results')).toMatchObject({ hasMore: true, mayLackTests: false })
    expect(asked.filter((one) => one.startsWith('Observation'))).toHaveLength(reader === 'emergency' ? 2 : 3)
  },
)

test.each([
  ['any search', /^$/, 3],
  ['no filters for single types', /_typeFilter/, 6],
  ['no sorting', /_sort/, 4],
])('a short chart opens in an emergency at a gateway with %s, and refreshes whole', async (_, refused, accesses) => {
  const results = [INR]
  const { get, asked } = serverOf(results, refused)
  const chart = await chartOf(get, 'emergency')
  expect(asked.filter((one) => !refused.test(one))).toHaveLength(accesses)
  results.unshift(result('Potassium', 0, { interpretation: [coded('HH')] }))
  await chart.refresh('asked')
  expect(criticalIn(chart).map((one) => one.title)).toEqual(['Potassium', 'INR'])
  expect([alertsOf(chart.entries).warnings.length, chart.incomplete]).toEqual([3, []])
  expect(completenessOf(chart, 'vitals')).toMatchObject({ hasMore: false, emptiness: 'noneRecorded' })
})

test('a server that cannot leave tests out is read further back, and its results are not called complete', async () => {
  const [short, long] = [300, 1200].map((count) => serverOf([...GASES.slice(0, count), INR], /code:not/))
  expect(criticalIn(await chartOf(short!.get))).toHaveLength(1)
  expect(completenessOf(await chartOf(long!.get), 'results').mayLackTests).toBe(true)
})

test('the alerts from a gateway that serves no directives are not called complete', async () => {
  const chart = await chartOf(serverOf([], /Consent|status=/).get)
  expect([alertsOf(chart.entries).warnings.length, completenessOf(chart, 'alerts').failed]).toEqual([2, ['A']])
})
