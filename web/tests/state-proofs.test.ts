import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { unhex } from '../src/core/bytes'
import { unpack } from '../src/core/codec'
import { row } from '../src/core/rows'
import { checkValue } from '../src/core/verify'

type Vector = { depth: number; root: string; key: string; value: string | null; proof: string }
const vectors: Vector[] = JSON.parse(readFileSync(new URL('../../tests/vectors/state_proofs.json', import.meta.url), 'utf8'))

test.each(vectors)('a proof at depth $depth shows the value $value and nothing else', (vector) => {
  const [proof, key, root] = [row(unpack(unhex(vector.proof))), unhex(vector.key), unhex(vector.root)]
  const value = vector.value === null ? null : unhex(vector.value)
  checkValue(proof, key, value, root)
  expect(() => checkValue(proof, key, value ? null : key, root)).toThrow('the state says something else')
  const path = row(proof[1])
  for (const forged of [path.slice(7), path.slice(1), [...path.slice(0, 7), ...path]]) {
    expect(() => checkValue([[], forged], key, null, root)).toThrow(/another (length|root)/)
  }
})
