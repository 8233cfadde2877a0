import { expect, test } from 'vitest'
import { type Value, pack, unpack } from '../src/core/codec'
import { sourceOf } from '../src/core/decoding'
import { ProofError } from '../src/core/errors'
import { decodeConsentDetail, decodeProxy } from '../src/core/wire/state'

const [id, hash] = [new Uint8Array(16), new Uint8Array(32)]
const terms: Value[] = [22, id, id, 'parent', ['read'], 0, 2n ** 64n - 1n, hash]
const proxy: Value[] = [terms, 7, false, null]

test('a record gets the names of its Python fields', () => {
  expect(decodeProxy(proxy)).toMatchObject({ terms: { kind: 'parent', powers: ['read'] }, granted: 7, ended: null })
})

test('a 64-bit integer is rounded, but the record still hashes as it was sent', () => {
  const decoded = decodeProxy(unpack(pack(proxy)))
  expect(decoded.terms.validToMs).toBe(2 ** 64)
  expect(pack(sourceOf(decoded.terms))).toEqual(pack(terms))
})

test.each<[string, Value]>([
  ['a missing field', proxy.slice(0, -1)],
  ['a further field', [...proxy, 0]],
  ['a field of another type', proxy.with(2, 0)],
  ['another tag', proxy.with(0, terms.with(0, 23))],
  ['an id of another length', proxy.with(0, terms.with(1, hash))],
  ['an unknown constant', proxy.with(0, terms.with(4, ['rule']))],
  ['no record at all', null],
])('%s is refused', (_, value) => {
  expect(() => decodeProxy(value)).toThrow(ProofError)
})

test('a union is decoded by its tag', () => {
  expect(decodeConsentDetail([2, [id]])).toEqual({ tag: 2, setsAside: [id] })
  expect(() => decodeConsentDetail([9])).toThrow(ProofError)
})
