/** Names and letters in Turkish, Japanese, Arabic and Hebrew. */

import { expect, test, vi } from 'vitest'
import { exactTextOf } from '../src/clinical/attachments'
import { identityOf, joinTexts } from '../src/clinical/fhir'

vi.hoisted(() => vi.stubGlobal('navigator', { languages: ['en-GB'] }))

test.each([
  ['windows-1254', [0xde, 0xfd], 'Şı'],
  ['Shift_JIS', [0x8e, 0x52, 0x93, 0x63], '山田'],
  ['windows-1256', [0xda, 0xe1, 0xed], 'علي'],
  ['windows-1255', [0xeb, 0xe4, 0xef], 'כהן'],
])('an HTML letter in %s is read as it declares, or is known to be guessed', (charset, bytes, name) => {
  const read = (head: string) =>
    exactTextOf({ mediaType: 'text/html', data: Uint8Array.of(...new TextEncoder().encode(head), ...bytes) })
  expect(read(`<meta charset="${charset}">`)).toContain(name)
  expect(read(`<html><META http-equiv="Content-Type" content="text/html; charset=${charset}">`)).toContain(name)
  expect(read('<html>')).toBeNull()
})

test('right-to-left text does not capture the number that follows it', () => {
  expect(joinTexts(['1 טבליה', '2× a day'], ' · ')).toBe('\u20681 טבליה\u2069 · 2× a day')
  expect(joinTexts(['علي', ''])).toBe('علي')
})

test('a Japanese name begins with the family name', () => {
  const nameOf = (family: string, given: string) => identityOf({ name: [{ family, given: [given] }] }).name
  expect([nameOf('山田', '花子'), nameOf('Yılmaz', 'Ayşe')]).toEqual(['山田 花子', 'Ayşe Yılmaz'])
})
