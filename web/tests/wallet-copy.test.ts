import { expect, test } from 'vitest'
import { random, unhex } from '../src/core/bytes'
import { type CareMessage, readCareLink, writeCareLink } from '../src/core/care-links'
import { ProofError, TooMuch, WrongLink } from '../src/core/errors'
import { fromJson, mergeCopies, openCopy, sealCopy, toJson, withEntries } from '../src/core/wallet-copy'

const [key, hospital] = [new Uint8Array(32).fill(1), new Uint8Array(16).fill(2)]
/** Encrypted with libsodium, with less padding. */
const RECORDED =
  '000000000000000000000000000000000000000000000000f6928c2e4c8a786544d7d5b0d0508401a04e2ee4deba63314bdc' +
  'd9503b272cabe33b3af852b2392d7f0eaf2302ea9538caea969412e9e45e981f36fc0dcfee6e'
const first = withEntries({}, { wallet: '"one"', guarded: '[]' }, 1000)

test('a copy opens only unchanged, with its key and at its hospital', () => {
  const sealed = sealCopy(key, hospital, first)
  expect(sealed.length).toBe(4096)
  expect(openCopy(key, hospital, sealed)).toEqual(first)
  expect(() => openCopy(random(32), hospital, sealed)).toThrow(ProofError)
  expect(() => openCopy(key, random(16), sealed)).toThrow(ProofError)
  expect(() => openCopy(key, hospital, sealed.subarray(0, 9))).toThrow(ProofError)
  expect(() => openCopy(key, hospital, sealed.with(99, sealed[99]! ^ 1))).toThrow(ProofError)
  expect(() => sealCopy(key, hospital, withEntries({}, { big: 'x'.repeat(2 ** 18) }, 0))).toThrow(TooMuch)
})

test('a copy of format 1 keeps opening', () => {
  expect(openCopy(key, hospital, unhex(RECORDED))).toEqual({ wallet: { revision: 7, json: '"one"' } })
})

test('an old copy replaces nothing, even if the clock has gone back, and two devices keep both changes', () => {
  const phone = withEntries(first, { wallet: '"two"', guarded: null }, 5)
  const laptop = withEntries(first, { wallet: '"one"', carers: '{}' }, 2000)
  const merged = mergeCopies([phone, first, laptop])
  expect(Object.values(merged).map((one) => one.json)).toEqual(['{}', null, '"two"'])
  expect(JSON.stringify(mergeCopies([laptop, merged, phone, first]))).toBe(JSON.stringify(merged))
})

test('bytes survive in an entry', () => {
  const entry = { name: 'Zoë', places: [{ pid: random(16), escrow: null }] }
  expect(fromJson(toJson(entry))).toEqual(entry)
})

test('links for carers come back whole, and only on their own ledger', () => {
  const [chain, id, places] = [random(32), random(16), [{ organisation: hospital, pid: random(16) }]]
  const messages: CareMessage[] = [
    { kind: 'invite', id, name: 'Zoë', places, terms: { powers: ['read', 'consent'], isLimited: true, days: 365 } },
    { kind: 'accept', id, carers: [random(16)] },
    { kind: 'registered', name: 'Tim', places },
  ]
  for (const message of messages) {
    const content = writeCareLink(chain, message).split('=')[1]!
    expect(readCareLink(chain, content)).toEqual(message)
    expect(() => readCareLink(random(32), content)).toThrow(WrongLink)
    expect(() => readCareLink(chain, content.slice(0, -2))).toThrow(WrongLink)
  }
})

test('a link for carers of format 1 keeps opening', () => {
  const places = [{ organisation: hospital, pid: hospital }]
  const terms = { powers: ['read', 'consent'], isLimited: true, days: 365 }
  const recorded =
    'lKZpbnZpdGWWpFpvw6uRksQQAgICAgICAgICAgICAgICAsQQAgICAgICAgICAgICAgICAsQQAgICAgICAgICAgICAgICApKkcmVhZKdjb25zZW50' +
    'w80BbcQEIsKqDwE'
  expect(readCareLink(key, recorded)).toEqual({ kind: 'invite', id: hospital, name: 'Zoë', places, terms })
})
