import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { unhex } from '../src/core/bytes'
import { unpack } from '../src/core/codec'
import { shownUnder } from '../src/core/leases'
import { checkLog } from '../src/core/log'
import { joined, overlaps, unprovenLeases } from '../src/core/lost-periods'
import { decodeLogHead } from '../src/core/wire/state'
import { decodeAccessDetail } from '../src/core/wire/vault'

const vectors = JSON.parse(readFileSync(new URL('../../tests/releases/vectors/leases.json', import.meta.url), 'utf8'))
const lines = checkLog(unhex(vectors.pid), decodeLogHead(unpack(unhex(vectors.head))), { lines: vectors.lines.map(unhex), releases: [] })
const answers = (vectors.answers as string[]).map((one) => decodeAccessDetail(unpack(unhex(one))))
const lease = lines[0]!

test('a close is folded into its lease, but a request that imitates one stays in the log', () => {
  expect(lines.map((line) => [line.number, line.records, Boolean(line.lease?.head)])).toEqual([[1, 2, true], [2, 7, false]])
})

test('the list that the gateway has hashed is proven', () => {
  expect(shownUnder(lease, answers)).toEqual({ records: ['Goal/a/_history/2', 'Goal/größe'], proof: 'proven' })
})

test('an answer that is missing, moved, repeated or changed is noticed', () => {
  const changed = answers.with(0, { ...answers[0]!, records: ['Goal/b', 'Goal/größe'] })
  for (const forged of [[], answers.slice(0, 2), answers.toReversed(), [...answers, answers[1]!], changed]) expect(shownUnder(lease, forged).proof).toBe('mismatch')
})

test('without a close the list is only stated', () => {
  expect(shownUnder({ ...lease, lease: { head: null } }, answers).proof).toBe('stated')
})

test('a period is named for a lease that has lost answers or was never closed, but not while it runs', () => {
  const [open, period] = [{ ...lease, lease: { head: null } }, { sinceMs: lease.timeMs, untilMs: lease.timeMs + 320_000 }]
  expect(unprovenLeases([lease, open], answers, period.untilMs)).toEqual([])
  expect(unprovenLeases([lease, open], answers, period.untilMs + 1)).toEqual([period])
  expect(unprovenLeases(lines, answers.slice(1), lease.timeMs)).toEqual([period])
  const later = { sinceMs: period.untilMs + 1, untilMs: period.untilMs + 2 }
  expect([period, later].map((one) => overlaps(lease, one))).toEqual([true, false])
  expect(joined([later, period, { sinceMs: 0, untilMs: lease.timeMs }])).toEqual([{ ...period, sinceMs: 0 }, later])
})
