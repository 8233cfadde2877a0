import { expect, test } from 'vitest'
import { type Bytes, concat, u64 } from '../src/core/bytes'
import { type Value, pack } from '../src/core/codec'
import { publicOf, said, sha256, sign, tagged } from '../src/core/crypto'
import { Founding, UnknownValidators } from '../src/core/founding'
import { Values } from '../src/core/values'
import { decodeAnchor, decodeEpochChangeProof } from '../src/core/wire/chain'

// A ledger of one validator, who hands over to another. The tests in a browser meet real ones.
const [founder, heir, thief] = [1, 2, 3].map((fill) => new Uint8Array(32).fill(fill)) as [Bytes, Bytes, Bytes]
const ZERO = new Uint8Array(32)
const ID = new Uint8Array(16)
const seats = (seed: Bytes) => [[publicOf(seed), ZERO, ID]]
const genesis = [2, 'one', 0, [], [[ID, 'A', 'hospital', publicOf(founder), ZERO, publicOf(founder), ZERO, ZERO]]]
const chain = tagged('p2pl/genesis/1', pack(genesis))
const founded = () => new Founding(pack([genesis, [sign(founder, chain)]]), chain)
const hashOf = (header: Value) => tagged('p2pl/block/1', pack(header))

const header = (seed: Bytes, epoch: number, height: number, { parent = ZERO as Bytes, next = null as Value, batches = [] as Bytes[] } = {}): Value[] =>
  [2, chain, epoch, height, parent, 1000 * height, sha256(pack(seats(seed))), next && tagged('p2pl/charter/1', pack(next)), ZERO, batches, ZERO, 0, 0, [], [[1, ZERO]]]

function certificate(seed: Bytes, last: Value[]): Value {
  const vote = concat(u64(last[2] as number), pack([0, last[3]!, hashOf(last), publicOf(seed)]))
  return ['commit', last[2]!, 0, last[3]!, hashOf(last), [[0, sign(seed, said('p2pl/commit/1', chain, vote))]]]
}

const anchor = (seed: Bytes, ...headers: Value[][]) => decodeAnchor([headers, certificate(seed, headers.at(-1)!)])
const charter = (seed: Bytes) => [2, 1, 11, seats(seed), []]
const last = header(founder, 0, 10, { next: charter(heir) })

test('new validators are believed after their passage, and old ones no further than it', () => {
  const founding = founded()
  expect(() => founding.headers(anchor(heir, header(heir, 1, 12)))).toThrow(UnknownValidators)
  founding.follow(decodeEpochChangeProof([last, certificate(founder, last), charter(heir)]))
  expect(founding.headers(anchor(heir, header(heir, 1, 12)))[0]!.height).toBe(12)
  expect(founding.headers(anchor(founder, header(founder, 0, 9)))[0]!.height).toBe(9)
  for (const height of [10, 11]) expect(() => founding.headers(anchor(founder, header(founder, 0, height)))).toThrow('after the end')
  expect(() => founding.headers(anchor(founder, header(founder, 1, 12)))).toThrow('other validators')
})

test('a passage needs the old validators’ signatures over this very charter', () => {
  expect(() => founded().follow(decodeEpochChangeProof([last, certificate(founder, last), charter(thief)]))).toThrow('another charter')
  expect(() => founded().follow(decodeEpochChangeProof([last, certificate(thief, last), charter(heir)]))).toThrow('not signed')
})

test('values are dated by the last empty block before any transaction', () => {
  const dated = (...isBusy: boolean[]) => {
    const headers: Value[][] = []
    isBusy.forEach((busy, at) => headers.push(header(founder, 0, at + 1, { parent: hashOf(headers.at(-1) ?? null), batches: busy ? [ZERO] : [] })))
    return new Values(founded(), { tag: 83, id: 1, height: 1, values: [], anchor: anchor(founder, ...headers), isCut: false }).provenMs
  }
  expect([dated(true, false, false), dated(false, true, false), dated(false, false, true, false)]).toEqual([3000, 1000, 2000])
  expect(() => new Values(founded(), { tag: 83, id: 1, height: 1, values: [], anchor: anchor(founder, header(founder, 0, 5)), isCut: false })).toThrow('does not begin')
})

test('a proof by unknown validators is believed once a node has shown their passage, and not otherwise', async () => {
  const founding = founded()
  const check = () => founding.headers(anchor(heir, header(heir, 1, 12)))[0]!.height
  const passages = [decodeEpochChangeProof([last, certificate(founder, last), charter(heir)])]
  await expect(founding.believed(check, async () => ({ tag: 41, id: 1, passages: [] }))).rejects.toThrow(UnknownValidators)
  expect(await founding.believed(check, async (epoch) => ({ tag: 41, id: 1, passages: passages.slice(epoch) }))).toBe(12)
})
