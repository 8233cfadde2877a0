import { expect, test } from 'vitest'
import { pack } from '../src/core/codec'
import { ProofError, TooMuch } from '../src/core/errors'
import { type Row } from '../src/core/rows'
import { fetchCopy } from '../src/core/vault'

const batch = new Uint8Array(16)
const answering = (...replies: Row[]) => ({ askVault: async () => (replies.length > 1 ? replies.shift()! : replies[0]!) })

test('a piece that is cut between two replies is put together', async () => {
  const [manifest, record] = [Uint8Array.of(1, 2), pack(['proof', 'object'])]
  const first = [[[[batch, 0, 0], manifest], [[batch, 1, 0], record.slice(0, 3)]], [batch, 1, 3]]
  const second = [[[[batch, 1, 3], record.slice(3)]], null]
  expect(await fetchCopy(answering(first, second))).toEqual([{ id: batch, manifest, records: [['proof', 'object']] }])
})

test('a record without its manifest is refused', async () => {
  await expect(fetchCopy(answering([[[[batch, 1, 0], pack([])]], null]))).rejects.toThrow(ProofError)
})

test.each([0, 2 ** 23])('replies of %i bytes that never end are given up', async (size) => {
  const endless = [[[[batch, 0, 0], new Uint8Array(size)]], [batch, 0, 0]]
  await expect(fetchCopy(answering(endless))).rejects.toThrow(TooMuch)
})
