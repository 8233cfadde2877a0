import { expect, test } from 'vitest'
import { unhex } from '../src/core/bytes'
import { type Value } from '../src/core/codec'
import { ProofError } from '../src/core/errors'
import { fetchScope } from '../src/core/scopes'

const filled = (byte: number, length = 16) => new Uint8Array(length).fill(byte)
const REFS = [[filled(2), 9], [filled(2), 10], [filled(200), 0]]
/** The commitment is from `scope_commit` in p2pledger/health/records/commitments.py. */
const LINE = { pid: new Uint8Array(16), number: 1, scope: unhex('ee73b4b458b68d2ef358f1b7d6fee73851d95612dd374aa270bdde51f7780774') }
const given = (reply: Value) => fetchScope({ askVault: async () => [reply] }, LINE.pid, LINE)

test('the list that the reader committed to is accepted in any order', async () => {
  expect(await given([filled(1, 32), REFS.toReversed()])).toEqual(REFS)
})

test('a vault can withhold the list, but cannot shorten it', async () => {
  expect(await given(null)).toBeNull()
  await expect(given([filled(1, 32), REFS.slice(1)])).rejects.toThrow(ProofError)
})
