import { expect, test } from 'vitest'
import { type Permission } from '../src/core/affairs'
import { utf8 } from '../src/core/bytes'
import { pack, unpack } from '../src/core/codec'
import { type Effect, type Extent, joinRoles, readConversion } from '../src/core/effects'
import { ProofError } from '../src/core/errors'
import { permit, restrict } from '../src/core/restricting'
import { readRestriction, withDetail } from '../src/core/restrictions'
import { row } from '../src/core/rows'
import { decodeConversion } from '../src/core/wire/vault'

const id = (fill: number) => new Uint8Array(16).fill(fill)
const pid = id(1)

test('a restriction reads back as it was written, with more visits than one part holds', () => {
  const [readers, encounters] = [[{ kind: 'person', handle: id(2) } as const], Array.from({ length: 130 }, (_, at) => id(at))]
  const written = row(unpack(pack(restrict(pid, { readers, purposes: ['HRESCH'], encounters }))))
  expect(row(written[8]).map((part) => row(row(part)[6]).length)).toEqual([64, 64, 2])
  expect(readRestriction(written)).toEqual({ readers, purposes: ['HRESCH'], records: encounters, isDefaultOnly: false, madeWith: null })
})

test('a visit that is narrowed in any way is not called a visit', () => {
  for (const [at, limit] of [[id(3)], [id(3)], [202001, 202002], [id(3)], [id(3)], [id(3)]].entries()) {
    const part = row([null, null, null, null, [], [], [id(2)]]).with(at, limit)
    expect(readRestriction(restrict(pid, {}).with(8, [part])).records).toBe('part')
  }
})

test('a restriction without its terms is never shown as something else', () => {
  const listed = { actors: [utf8('p2pl/restriction/1'.padEnd(32, '\0'))] } as unknown as Permission
  for (const detail of [null, [2, []], [3]]) expect(() => withDetail(listed, detail)).toThrow(ProofError)
  expect(withDetail(listed, [1, restrict(pid, { isDefaultOnly: true }), []]).restriction?.isDefaultOnly).toBe(true)
})

test('rows are joined only where their readers see the same', () => {
  const effect = (role: string, extent: Extent, permission: number): Effect => ({
    audience: { reader: null, organisation: null, roles: [role], namedIn: null }, purposes: [], before: null,
    sight: { extents: [extent, 'none'], otherwise: [extent, 'none'], through: [id(permission)], limitedBy: [] },
  })
  const joined = joinRoles([effect('nurse', 'all', 1), effect('clerk', 'all', 2), effect('claims', 'some', 1), effect('auditor', 'some', 2)])
  expect(joined.map((one) => [one.audience.roles, one.sight.through.length])).toEqual([[['nurse', 'clerk'], 2], [['claims'], 1], [['auditor'], 1]])
})

test('a hospital can offer only her own restrictions for signing again', () => {
  expect(readConversion(pid, decodeConversion([id(9), [restrict(pid, {})]])).operations).toHaveLength(1)
  for (const other of [restrict(id(2), {}), restrict(pid, {}).with(0, 20), permit(null, [])]) expect(() => readConversion(pid, decodeConversion([id(9), [other]]))).toThrow(ProofError)
})
