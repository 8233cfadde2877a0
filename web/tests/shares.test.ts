/** Validators use new shares before a checkpoint proves them. */

import { afterEach, expect, test, vi } from 'vitest'
import { Unavailable } from '../src/core/errors'
import type { Persona } from '../src/core/keyring'
import type { JointKey } from '../src/core/opening'
import type { Ledger } from '../src/ledger'
import type { Access } from '../src/staff/reading'
import { sharesOf } from '../src/staff/shares'

vi.mock('../src/core/opening', () => ({ readJointKey: (key: JointKey) => key }))
afterEach(() => vi.useRealTimers())

const keyOf = (shareEpoch: number) => ({ shareEpoch, commitments: [1, 2, 3] }) as unknown as JointKey

/** `sent` has each validator's share epoch in each round, and `proven` the proven one. The last entries repeat. */
async function collect(sent: number[][], proven: number[]) {
  const next = <T>(all: T[]) => (all.length > 1 ? all.shift()! : all[0]!)
  const ledger = {
    ask: () => Promise.resolve([keyOf(next(proven))]),
    askEach: async (_: Persona, ask: (session: unknown) => Promise<void>) => {
      for (const [holder, epoch] of next(sent).entries()) {
        await ask({ call: () => Promise.resolve([0, holder + 1, 1, epoch, [Uint8Array.of(epoch)]]) })
      }
      return []
    },
  }
  vi.useFakeTimers()
  const record = [[new Uint8Array(16), 0], null, new Uint8Array(1), 1, []]
  const result = sharesOf(ledger as unknown as Ledger, {} as Persona, {} as Access, [record], keyOf(0))
  await Promise.allSettled([result, vi.runAllTimersAsync()])
  const { key, shares } = await result
  return [key.shareEpoch, [...shares.values()].map(([share]) => share![0])]
}

test('a read waits until new shares are proven, and keeps none of the old ones', async () => {
  const sent = [
    [1, 1, 1, 0],
    [1, 1, 1],
  ]
  expect(await collect(sent, [0, 0, 0, 0, 0, 1])).toEqual([1, [1, 1, 1]])
})

test('one validator that claims a resharing delays nothing', async () => {
  expect(await collect([[0, 0, 7, 0]], [1])).toEqual([0, [0, 0, 0]])
})

test('shares that are never proven open nothing', async () => {
  await expect(collect([[1, 1, 1, 1]], [0])).rejects.toThrow(Unavailable)
})
