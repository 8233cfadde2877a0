/** A vault of release 0.3.0 finds no alerts or latest values, so the chart must say when it may lack some. */

import { expect, test, vi } from 'vitest'
import { Chart } from '../src/clinical/chart.svelte'
import { completenessOf } from '../src/clinical/completeness'
import { Explained } from '../src/core/errors'
import { row } from '../src/core/rows'
import type { Reader } from '../src/staff/conversation'
import { type Access, askFor } from '../src/staff/reading'
import { VaultSource } from '../src/staff/vault-source'

vi.hoisted(() => vi.stubGlobal('navigator', { languages: ['en-GB'] }))
vi.mock('../src/staff/reading', () => ({ askFor: vi.fn() }))
vi.mock('../src/staff/places', () => ({}))
vi.mock('../src/staff/shares', () => ({ openRecords: () => [] }))

test.each([
  ['today', 'laboratory', false],
  ['0.3.0', 'nothing', false],
  ['0.3.0', 'laboratory', true],
])('a vault of %s that has more of %s may lack alerts and tests: %s', async (release, longClass, mayLack) => {
  vi.mocked(askFor).mockImplementation(async (_, { windows }) => ({
    windows: windows.map((one) => ({ refs: [], hasMore: row(row(one)[0]).includes(longClass), coverage: 'full' })),
    origins: release === 'today' ? [] : null,
    accesses: [],
    need: null,
    notes: [],
  }))
  const chart = new Chart()
  await chart.add(new VaultSource('City', { purpose: 'TREAT' } as Reader, '7', { need: vi.fn(), note: vi.fn() }))
  for (const step of ['opened', 'refreshed']) {
    expect(completenessOf(chart, 'alerts').failed, step).toEqual(mayLack ? ['City'] : [])
    expect(completenessOf(chart, 'results').mayLackTests, step).toBe(mayLack)
    await chart.refresh('asked')
  }
})

test.each(['noneVisible', 'failed'])('deferred alerts keep nothing else waiting, and end as %s', async (outcome) => {
  const chart = new Chart()
  const meanwhile: boolean[] = []
  vi.mocked(askFor).mockImplementation(async (_, { windows }) => {
    const isFirst = windows.length > 2
    if (!isFirst) meanwhile.push(chart.status('allergies').isLoading, chart.status('alerts').isLoading)
    if (!isFirst && outcome === 'failed') throw new Error('down')
    const hasMore = windows.map((one) => isFirst && ['alert', 'latest'].includes(String(row(one)[0])))
    const listed = hasMore.map((hasMore) => ({ refs: [], hasMore, coverage: 'full' as const }))
    return { windows: listed, origins: [], accesses: [], need: null, notes: [] }
  })
  await chart.add(new VaultSource('City', { purpose: 'TREAT' } as Reader, '7', { need: vi.fn(), note: vi.fn() }))
  expect([meanwhile, completenessOf(chart, 'alerts').emptiness]).toEqual([[false, true], outcome])
})

test('a record that was allowed but not sent is a gap, for which a refresh makes no further access', async () => {
  const ref = [new Uint8Array(16), 0]
  let accesses = 0
  vi.mocked(askFor).mockImplementation(async (_, { windows, only }) => {
    const isListed = windows.map((one) => row(row(one)[0]).includes('allergy') || row(one)[4] === 'scan')
    const isRequested = only?.length !== 0
    accesses += Number(isRequested)
    return {
      windows: isListed.map((has) => ({ refs: has ? [ref] : [], hasMore: false, coverage: 'full' })),
      origins: [],
      accesses: isRequested ? [{ scope: [ref], sealed: [], denial: null } as unknown as Access] : [],
      need: null,
      notes: [],
    }
  })
  const chart = new Chart()
  const source = new VaultSource('City', { purpose: 'TREAT' } as Reader, '7', { need: vi.fn(), note: vi.fn() })
  await chart.add(source)
  await chart.refresh('asked')
  expect(accesses).toBe(1)
  expect(completenessOf(chart, 'allergies')).toMatchObject({ failed: ['City'], emptiness: 'failed' })
  expect([chart.status('latest').failed, chart.status('problems').failed]).toEqual([['City'], []])
  await expect(source.binary('scan')).rejects.toStrictEqual(
    new Explained('Incomplete: records from City could not be loaded.'),
  )
})

test.each([
  ['a product', ['Medication'], [[], ['City']]],
  ['a record that may be an old letter', ['alert'], [['City'], ['City']]],
  ['a recent result', ['alert', 'laboratory'], [[], []]],
])('allergies and medicines warn if %s is damaged only where it may belong to them', async (_, listedIn, failed) => {
  const ref = [new Uint8Array(16), 0]
  vi.mocked(askFor).mockImplementation(async (_, { windows }) => ({
    windows: windows.map((one) => {
      const names = [...row(row(one)[0]), ...row(row(one)[1])]
      const refs = listedIn.some((name) => names.includes(name)) ? [ref] : []
      return { refs, hasMore: names.includes('document'), coverage: 'full' }
    }),
    origins: [],
    accesses: [{ scope: [ref], sealed: [], denial: null } as unknown as Access],
    need: null,
    notes: [],
  }))
  const chart = new Chart()
  await chart.add(new VaultSource('City', { purpose: 'TREAT' } as Reader, '7', { need: vi.fn(), note: vi.fn() }))
  expect([completenessOf(chart, 'allergies').failed, completenessOf(chart, 'medicines').failed]).toEqual(failed)
})
