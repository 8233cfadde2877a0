import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { hex, unhex, utf8 } from '../src/core/bytes'
import { pack, unpack } from '../src/core/codec'
import { sha256 } from '../src/core/crypto'
import { boxOpener, openCapsule, openObject } from '../src/core/opening'
import { decodeThresholdKey } from '../src/core/wire/state'

const vectors = JSON.parse(readFileSync(new URL('../../tests/releases/vectors/threshold.json', import.meta.url), 'utf8'))
const reader = sha256(utf8('the reader'))
const key = decodeThresholdKey(unpack(unhex(vectors.ceremony.key)))
const capsule = unhex(vectors.long_term.capsule)
const shares = new Map(Object.entries(vectors.long_term.shares as Record<string, string>).map(([index, sealed]) => [Number(index), unhex(sealed)]))
const open = (some: Map<number, Uint8Array>) => openCapsule(key, capsule, unpack(unhex(vectors.label)), unpack(unhex(vectors.access)), reader, some)

test('any threshold of shares opens the content key', () => {
  expect(key.commitments.length).toBe(3)
  expect(hex(open(shares).contentKey)).toBe(vectors.content_key)
  const others = new Map([...shares].slice(1))
  expect(hex(open(others).contentKey)).toBe(vectors.content_key)
})

test('too few shares open nothing, a wrong one is named', () => {
  expect(() => open(new Map([...shares].slice(0, 2)))).toThrow('2 good shares, 3 are needed')
  const spoiled = new Map(shares).set(1, shares.get(2)!)
  expect(open(spoiled)).toMatchObject({ wrong: [1] })
})

test('a sealed record opens with the shares, and with the patient\'s own key', async () => {
  const { record } = JSON.parse(readFileSync(new URL('../../tests/releases/vectors/pages.json', import.meta.url), 'utf8'))
  const [, , custodian, pid] = unpack(unhex(vectors.label)) as Uint8Array[]
  const context = pack(['p2pl/record/1', unpack(unhex(record.ref)), pid!, custodian!])
  const opened = (by: Parameters<typeof openObject>[2]) => openObject(unhex(record.object), context, by)
  expect(await opened(() => open(shares).contentKey)).toEqual(unhex(record.data))
  expect(await opened(boxOpener(unhex(record.box)))).toEqual(unhex(record.data))
  expect(await opened(boxOpener(reader))).toBeNull()
})
