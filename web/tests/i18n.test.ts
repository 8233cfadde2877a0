import { expect, test } from 'vitest'
import { compiled } from '../i18n'
import german from '../src/words/de'
import english from '../src/words/en'
import french from '../src/words/fr'

test('sentences take their values in the order of the English one', () => {
  expect(english.lost.answers(2, 3)).toBe('Answers: 2 of 3')
  expect(compiled('{a} to {b}', '{b} von {a}', 'de')).toBe('(a: string | number, b: string | number): string => `${b} von ${a}`')
})

test('each language has its own plurals', () => {
  expect([0, 1, 2].map(german.count)).toEqual(['0 Einträge', '1 Eintrag', '2 Einträge'])
  expect([0, 1, 2].map(french.count)).toEqual(['0 document', '1 document', '2 documents'])
})

test('a sentence stays text', () => {
  const text = 'a `tick`, a \\ and ${1 + 1}'
  expect(new Function(`return ${compiled(text, text, 'en')}`)()).toBe(text)
})

test('a missing sentence or placeholder stops the build', () => {
  expect(() => compiled({ a: 'A', b: 'B' }, { a: 'A' }, 'de')).toThrow('de has the keys [a], English has [a, b]')
  expect(() => compiled({ a: 'At {house}' }, { a: 'Bei {haus}' }, 'de')).toThrow('de.a has the placeholders [haus]')
  expect(() => compiled({ a: 'A' }, { a: { b: 'B' } }, 'de')).toThrow('de.a is not a sentence')
  expect(() => compiled({ one: 'A', other: 'B' }, { one: 'A', other: 'B' }, 'en')).toThrow('without {count}')
})
