/** The browser passes the cases that the gateway's `$summary` passes too. tests/unit/health/fhir/clinical/test_cases.py explains them. */

import { readFileSync } from 'node:fs'
import { expect, test, vi } from 'vitest'
import { alertsOf } from '../src/clinical/alerts'
import type { Entry } from '../src/clinical/entries'
import { medicinesOf, unmatchedStops } from '../src/clinical/medicines'
import { latestOf, seriesOf } from '../src/clinical/series'
import { entriesFrom, recordOf, rowOf } from './entries'

vi.hoisted(() => vi.stubGlobal('navigator', { languages: ['en-GB'] }))

interface Case {
  name: string
  records: object[]
  elsewhere?: object[]
  says?: Record<string, string[]>
  saysNot?: Record<string, string[]>
}
const table: { now: string; server: string; cases: Case[] } = JSON.parse(
  readFileSync(new URL('../../tests/unit/health/fhir/clinical/cases.json', import.meta.url), 'utf8'),
)
vi.setSystemTime(table.now)

const idOf = (entry: Entry) => entry.resource!.id!
const idsOf = (entries: Entry[]) => entries.map(idOf).sort()

function findingsIn(entries: Entry[]): Record<string, unknown> {
  const latest = seriesOf(entries).map(latestOf)
  const { rows } = medicinesOf(entries.filter((one) => one.drug))
  return {
    current: idsOf(entries.filter((one) => one.isCurrent)),
    overdue: idsOf(entries.filter((one) => /Should have ended|ran out/.test(rowOf(one)))),
    negations: idsOf(entries.filter((one) => one.isNegation)),
    medicines: rows.map(({ lead, others }) => [idOf(lead), ...idsOf(others)]).sort(),
    unmatched: idsOf(unmatchedStops(entries.filter((one) => one.drug))),
    latest: idsOf(latest.flatMap((one) => one.values)),
    replaced: idsOf(latest.flatMap((one) => one.replaced)),
    alerts: Object.fromEntries(alertsOf(entries).current.map((one) => [idOf(one), one.alert])),
  }
}

test.each(table.cases)('$name', ({ name, records, elsewhere = [], says = {}, saysNot = {}, ...expected }) => {
  const sent = (resources: object[]) => resources.map((one) => recordOf(one, { server: table.server }))
  const entries = [...entriesFrom('A', sent(records)), ...entriesFrom('B', sent(elsewhere))]
  for (const found of [findingsIn(entries), findingsIn(entries.toReversed())]) {
    for (const [key, value] of Object.entries(expected)) {
      expect(found[key], `${name}: ${key}`).toEqual(Array.isArray(value) ? value.toSorted() : value)
    }
  }
  const textOf = (id: string) => rowOf(entries.find((one) => idOf(one) === id)!).toLowerCase()
  for (const [id, parts] of Object.entries(says)) {
    const escaped = parts.map((one) => one.toLowerCase().replace(/[().]/g, '\\$&'))
    expect(textOf(id)).toMatch(new RegExp(escaped.join('.*'), 's'))
  }
  for (const [id, parts] of Object.entries(saysNot)) {
    for (const part of parts) expect(textOf(id)).not.toContain(part.toLowerCase())
  }
})
