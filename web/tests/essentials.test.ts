import { expect, test } from 'vitest'
import { type Permission } from '../src/core/affairs'
import { hex } from '../src/core/bytes'
import { essentialsId, firstHalfOf, secondHalfOf } from '../src/patient/essentials'

const first: Permission = {
  consent: new Uint8Array(16), pid: new Uint8Array(16), actors: [new Uint8Array(32)], purposes: ['TREAT'], fromMs: 0, toMs: 1000, extent: 'plain', emergency: 'policy',
  isPaper: false, hasExceptions: false, isDenial: false, isForAnybody: false, isByProxy: false, isRevoked: false, isUsedUp: false,
}
const second: Permission = { ...first, consent: essentialsId(first.consent), extent: 'part', classCount: 2 }

test('the id of the second half is the one that Python derives', () => {
  expect(hex(second.consent)).toBe('18a585e76e02b9205054dd7ebd999088')
})

test('the halves of the usual permission find each other', () => {
  expect([secondHalfOf([second, first], first), firstHalfOf([second, first], second)]).toEqual([second, first])
  expect([secondHalfOf([second, first], second), firstHalfOf([second, first], first)]).toEqual([undefined, undefined])
})

test.each<Partial<Permission>>([
  { actors: [new Uint8Array(32).fill(1)] }, { purposes: ['HRESCH'] }, { toMs: 2000 }, { isByProxy: true }, { isPaper: true }, { classCount: 3 },
  { setsAside: [new Uint8Array(16)] }, { consent: new Uint8Array(16).fill(1) },
])('a permission with other terms stays an entry of its own: %o', (change) => {
  expect(secondHalfOf([first, { ...second, ...change }], first)).toBeUndefined()
})
