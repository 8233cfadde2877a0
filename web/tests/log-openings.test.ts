/** One opening of a chart is one entry of the patient's log, and her blocks are offered where she lacks them. */

import { expect, test } from 'vitest'
import { Code } from '../src/core/errors'
import type { Line } from '../src/core/log'
import { staffId } from '../src/names'
import { openingsIn } from '../src/patient/log-openings'
import { blocksMissingAt } from '../src/patient/missing-blocks'
import type { Patient } from '../src/patient/patient.svelte'
import type { Person } from '../src/patient/person.svelte'

const id = (byte: number) => new Uint8Array(16).fill(byte)
const read = {
  pid: id(1),
  organisation: id(2),
  person: id(3),
  purpose: 'TREAT',
  decision: 0,
  isReleased: true,
  outageMs: null,
  timeMs: 0,
} as Line
const names = { [staffId(read)]: 'Dr Weber', [staffId({ ...read, person: id(4) })]: 'Dr Weber' }
const patientWith = (...permissions: object[]) => ({ view: { names, permissions, provenMs: 1 } }) as unknown as Patient
const patient = patientWith({ consent: id(7), restriction: { records: [id(9)] } }, { consent: id(8), isBlock: true })

test.each<[string, Partial<Line>, number[]]>([
  ['a further request', {}, [2]],
  ['the same reader at the gateway', { person: id(4) }, [2]],
  ['the refusal of a hidden visit', { decision: Code.objection, consent: id(7) }, [2]],
  ['a refusal by a block', { decision: Code.objection, consent: id(8) }, [1, 1]],
  ['another reader', { person: id(5) }, [1, 1]],
  ['an emergency', { purpose: 'BTG' }, [1, 1]],
  ['a late report', { outageMs: 5 }, [1, 1]],
  ['a later opening', { timeMs: 600_000 }, [1, 1]],
])('after a read, %s', (_, change, sizes) => {
  const entries = [{ ...read, ...change }, read].map((line) => ({ line, patient }))
  expect(openingsIn(entries).map((one) => one.lines.length)).toEqual(sizes)
})

test('a block is offered once, unless it has ended or she has had it here', () => {
  const block = (...actors: number[]) => ({ isBlock: true, actors: actors.map(id), toMs: 9 })
  const here = patientWith(block(1), { ...block(2), isRevoked: true })
  const others = [block(6, 1), block(2), block(3), block(3), { ...block(4), toMs: 0 }, { ...block(5), isRevoked: true }]
  const person = { permissions: others.map((permission) => ({ patient, permission })) } as unknown as Person
  expect(blocksMissingAt(here, person).map((one) => one.permission)).toEqual([block(3)])
})
