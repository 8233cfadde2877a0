import { expect, test } from 'vitest'
import type { AbiType } from '../src/client/abi'
import { fromWire, toWire } from '../src/client/contract-values'
import { InvalidInput } from '../src/client/errors'
import type { Nodes } from '../src/client/nodes'
import { packSigned, unpackSigned } from '../src/client/signed-codec'
import { parseId } from '../src/client/transactions'
import { Trials } from '../src/client/trials'
import { Semaphore } from '../src/client/waiting'
import { hex, unhex } from '../src/core/bytes'
import { ProofError } from '../src/core/errors'

// tests/processes/sdk/test_typescript.py runs the package against real nodes.

test.each<[bigint, string]>([
  [0n, '00'],
  [-1n, 'ff'],
  [-32n, 'e0'],
  [-33n, 'd0df'],
  [-128n, 'd080'],
  [-129n, 'd1ff7f'],
  [-32768n, 'd18000'],
  [-32769n, 'd2ffff7fff'],
  [-(2n ** 31n), 'd280000000'],
  [-(2n ** 31n) - 1n, 'd3ffffffff7fffffff'],
  [-(2n ** 63n), 'd38000000000000000'],
  [2n ** 63n - 1n, 'cf7fffffffffffffff'],
])('%s has the shortest encoding of the MessagePack specification', (value, digits) => {
  expect(hex(packSigned([[value]]))).toBe(`9191${digits}`)
  expect(fromWire(unpackSigned(unhex(`91${digits}`)), { list: 'int' })).toEqual([value])
})

test.each(['d0ff', 'd001', 'd1ff80', 'd2ffff8000', 'd3ffffffff80000000', 'd30000000000000001', 'd1ff', 'ffff', ''])(
  'the integer %s is refused, because it is not canonical',
  (digits) => expect(() => unpackSigned(unhex(digits))).toThrow(ProofError),
)

const LINE: AbiType = {
  row: 'Line',
  fields: [
    { name: 'stage', type: 'str' },
    { name: 'units', type: 'int', encodedDefault: 'fb' },
  ],
}
const RULES = { words: ['open'], code: { pattern: '^[A-Z][0-9]+$', rule: 'a letter and digits' } }

test.each<[AbiType, unknown]>([
  ['int', 2 ** 53],
  ['int', 1.5],
  ['int', '1'],
  ['int', 2n ** 63n],
  ['int', -(2n ** 63n) - 1n],
  ['bool', 1],
  ['str', 'Jane Doe'],
  ['Code', 'Jane Doe'],
  ['Id', 'ab'.repeat(32)],
  ['Hash', 'xy'.repeat(32)],
  ['Hash', new Uint8Array(16)],
  [{ list: 'int' }, Array(33).fill(1)],
  [{ list: 'int' }, Array(2)],
  [{ tuple: ['int', 'int'] }, [1]],
  [LINE, {}],
  [LINE, { stage: 'open', unit: 2 }],
  [LINE, null],
])('a wrong %j is refused by its path, without its value', (type, value) => {
  const convert = () => toWire(value, type, 'submit.line', RULES)
  expect(convert).toThrow(InvalidInput)
  expect(convert).toThrow(/^submit\.line(?!.*Jane)/)
})

test('a row gets the defaults of the fields that it lacks, and loses those of a later version', () => {
  expect(toWire({ stage: 'open' }, LINE, 'line', RULES)).toEqual(['open', -5n])
  expect(fromWire(['open'], LINE)).toEqual({ stage: 'open', units: -5n })
  expect(fromWire(['open', 0, true], LINE)).toEqual({ stage: 'open', units: 0n })
})

test('an Id may be a UUID', () => {
  const id = toWire('0123ABCD-0123-0123-0123-0123456789ab', 'Id', 'id', RULES)
  expect(fromWire(id, 'Id')).toBe('0123abcd0123012301230123456789ab')
})

test('only the key that has signed a call can look it up', () => {
  const id = `${'ab'.repeat(32)}-17-01234567-${'cd'.repeat(8)}`
  expect(parseId(id, unhex('cd'.repeat(32))).nonce).toBe(17)
  expect(() => parseId(id, unhex('ce'.repeat(32)))).toThrow('another key has signed this call')
})

test('a task that is given up while it waits neither runs nor takes a place', async () => {
  const [semaphore, never, giveUp] = [new Semaphore(1), new AbortController().signal, new AbortController()]
  const ran: string[] = []
  const { promise: held, resolve: release } = Promise.withResolvers<void>()
  const first = semaphore.run(never, () => held)
  const second = semaphore.run(giveUp.signal, async () => ran.push('second'))
  const third = semaphore.run(never, async () => ran.push('third'))
  giveUp.abort(new Error('given up'))
  await expect(second).rejects.toThrow('given up')
  expect(ran).toEqual([])
  release()
  await Promise.all([first, third])
  expect(ran).toEqual(['third'])
})

test('a burst of calls keeps to the share in the latest reply, not to an earlier and larger one', async () => {
  let [atOnce, sending, most] = [50, 0, 0]
  const nodes = {
    signal: (one: AbortSignal) => one,
    inTurn: () => [{}],
    at: () => Promise.resolve({ code: 0, atOnce }),
  }
  const trials = new Trials(nodes as unknown as Nodes)
  const call = () =>
    trials.turn([], new AbortController().signal, 60_000, async () => {
      most = Math.max(most, ++sending)
      await new Promise((done) => setImmediate(done))
      return sending--
    })
  await call()
  atOnce = 8
  expect(await Promise.all(Array.from({ length: 60 }, call))).toHaveLength(60)
  expect(most).toBe(8)
})
