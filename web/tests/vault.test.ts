import { expect, test } from 'vitest'
import { pack } from '../src/core/codec'
import { ProofError, TooMuch } from '../src/core/errors'
import { fetchCopy } from '../src/core/own-records'
import { type Row } from '../src/core/rows'
import { decodeRecordProof } from '../src/core/wire/records'

const batch = new Uint8Array(16)
const answering = (...replies: Row[]) => ({ askVault: async () => (replies.length > 1 ? replies.shift()! : replies[0]!) })

test('a piece that is cut between two replies is put together', async () => {
  const [hash, object] = [new Uint8Array(32), Uint8Array.of(3)]
  const proof = [[0, hash, null, hash, batch, 202601, [batch], null, [], [], null], 1, []]
  const [manifest, record] = [Uint8Array.of(1, 2), pack([proof, object])]
  const first = [[[[batch, 0, 0], manifest], [[batch, 1, 0], record.slice(0, 3)]], [batch, 1, 3]]
  const second = [[[[batch, 1, 3], record.slice(3)]], null]
  expect(await fetchCopy(answering(first, second))).toEqual([{ batchId: batch, manifest, records: [[decodeRecordProof(proof), object]] }])
})

test('a record without its manifest is refused', async () => {
  await expect(fetchCopy(answering([[[[batch, 1, 0], pack([])]], null]))).rejects.toThrow(ProofError)
})

test.each([0, 2 ** 23])('replies of %i bytes that never end are given up', async (size) => {
  const endless = [[[[batch, 0, 0], new Uint8Array(size)]], [batch, 0, 0]]
  await expect(fetchCopy(answering(endless))).rejects.toThrow(TooMuch)
})
