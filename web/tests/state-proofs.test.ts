import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { unhex } from '../src/core/bytes'
import { unpack } from '../src/core/codec'
import { checkValue } from '../src/core/verify'
import { decodeStateProof } from '../src/core/wire/chain'

type Vector = { depth: number; root: string; key: string; value: string | null; proof: string }
const vectors: Vector[] = JSON.parse(readFileSync(new URL('../../tests/releases/vectors/state_proofs.json', import.meta.url), 'utf8'))

test.each(vectors)('a proof at depth $depth shows the value $value and nothing else', (vector) => {
  const [proof, key, root] = [decodeStateProof(unpack(unhex(vector.proof))), unhex(vector.key), unhex(vector.root)]
  const value = vector.value === null ? null : unhex(vector.value)
  checkValue(proof, key, value, root)
  expect(() => checkValue(proof, key, value ? null : key, root)).toThrow('the state says something else')
  const { path } = proof
  for (const forged of [path.slice(7), path.slice(1), [...path.slice(0, 7), ...path]]) {
    expect(() => checkValue({ leaves: [], path: forged }, key, null, root)).toThrow(/another (length|root)/)
  }
})
