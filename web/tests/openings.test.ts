import { expect, test } from 'vitest'
import { openingsOf, reasonsOf, recordLinesOf, totalOf } from '../src/staff/openings'

const access = (hour: number, [organisation, person, pid] = [1, 1, 1]) => ({
  organisation: Uint8Array.of(organisation!),
  person: Uint8Array.of(person!),
  pid: Uint8Array.of(pid!),
  dueMs: hour * 3_600_000,
})

test("an opening has one reader's accesses to one patient within eight hours", () => {
  const others = [access(1, [2, 1, 1]), access(2, [1, 2, 1]), access(3, [1, 1, 2])]
  const openings = openingsOf([access(8), access(7), ...others, access(0), access(9)])
  expect(openings.map((some) => some.map((one) => one.dueMs / 3_600_000))).toEqual([[0, 7], [1], [2], [3], [8, 9]])
})

test('two ids are one reader only if they belong to one account, whatever their names', () => {
  const [namesake, other] = [1, 2].map((id) => ({ ...access(id), person: Uint8Array.of(id), reader: 'Anna Meier' }))
  const sizes = (...subjects: (string | undefined)[]) =>
    openingsOf([namesake!, other!].map((one, at) => ({ ...one, subject: subjects[at] }))).map((one) => one.length)
  expect([sizes(), sizes('meier', 'meier2'), sizes('meier', 'meier')]).toEqual([[1, 1], [1, 1], [2]])
})

test('an opening fits into one transaction', () => {
  expect(openingsOf(Array.from({ length: 70 }, () => access(0))).map((one) => one.length)).toEqual([64, 6])
})

test('an opening has each different reason once', () => {
  const opening = [1, 2, 1].map((one) => ({ reason: Uint8Array.of(one) }))
  expect(reasonsOf(opening)).toEqual([Uint8Array.of(1), Uint8Array.of(2)])
})

test('an opening lists the records of every access, and names an access whose records are unknown', () => {
  const cases = [
    { row: 'first', records: ['Allergy'] },
    { row: 'second', records: [] },
    { row: 'third', records: ['Note', 'Note'] },
  ]
  const listed = (some: typeof cases) => recordLinesOf(some, (row) => row).map((one) => one.text)
  expect(listed(cases)).toEqual(['first', 'Allergy', 'second', 'third', 'Note', 'Note'])
  expect(listed(cases.slice(0, 1))).toEqual(['Allergy'])
})

test('an opening has the number and the kinds of records of all its accesses', () => {
  const rows = [
    { records: 1, classes: ['allergy'] },
    { records: 2, classes: ['note', 'allergy'] },
  ]
  expect(totalOf(rows)).toEqual({ records: 3, classes: ['allergy', 'note'] })
})
