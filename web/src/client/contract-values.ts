/** Convert between a program's values and the codec's, by the types of an ABI. */

import { demand, fail, hex, unhex } from '../core/bytes'
import type { Value } from '../core/codec'
import { boolean, fixedBytes } from '../core/decoding'
import { row, text } from '../core/rows'
import type { Abi, AbiField, AbiType, Scalar } from './abi'
import { InvalidInput } from './errors'
import { unpackSigned } from './signed-codec'

const ITEMS_MAX = 32
const BYTE_LENGTHS = { Id: 16, Hash: 32 }
const UUID = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i

/** What text may be. Arguments must be words of the contract, whereas keys may also hold roles and the like. */
export type TextRules = Pick<Abi, 'code'> & Partial<Pick<Abi, 'words'>>

/** Return the types of a key's parts. A scalar key has one part. */
export function partsOf(type: AbiType): readonly AbiType[] {
  if (typeof type === 'string' || 'list' in type) return [type]
  return 'tuple' in type ? type.tuple : type.fields.map((field) => field.type)
}

/** Return a program's value in the codec's form. Throws InvalidInput, which names it by `path` but never quotes it. */
export function toWire(value: unknown, type: AbiType, path: string, rules: TextRules): Value {
  if (typeof type === 'string') return scalarToWire(value, type, path, rules)
  if ('fields' in type) return fieldsToWire(value, type.fields, path, rules)
  if ('list' in type) {
    if (!Array.isArray(value) || value.length > ITEMS_MAX) throw mustBe(path, `an array of at most ${ITEMS_MAX} items`)
    return Array.from(value, (item, at) => toWire(item, type.list, `${path}[${at}]`, rules))
  }
  if (!Array.isArray(value) || value.length !== type.tuple.length) {
    throw mustBe(path, `an array of ${type.tuple.length} parts`)
  }
  return type.tuple.map((part, at) => toWire(value[at], part, `${path}[${at}]`, rules))
}

/** Return the named fields of an object in their order. Throws InvalidInput. */
export function fieldsToWire(value: unknown, fields: readonly AbiField[], path: string, rules: TextRules): Value[] {
  const names = fields.map((field) => field.name)
  const expected = `an object with ${names.length ? `the fields ${names.join(', ')}` : 'no fields'}`
  if (typeof value !== 'object' || value === null || Array.isArray(value)) throw mustBe(path, expected)
  const given = new Map(Object.entries(value))
  const unknown = [...given.keys()].find((name) => !names.includes(name))
  if (unknown !== undefined) throw mustBe(path, `${expected}, and has the field ${unknown}`)
  return fields.map((field) =>
    given.get(field.name) === undefined && field.encodedDefault !== undefined
      ? defaultOf(field)
      : toWire(given.get(field.name), field.type, `${path}.${field.name}`, rules),
  )
}

function scalarToWire(value: unknown, type: Scalar, path: string, { words, code }: TextRules): Value {
  switch (type) {
    case 'int':
      if (Number.isSafeInteger(value)) return BigInt(value as number)
      if (typeof value === 'bigint' && BigInt.asIntN(64, value) === value) return value
      throw mustBe(path, 'an integer of at most 64 bits with its sign, and a bigint from 2^53 on')
    case 'bool':
      if (typeof value === 'boolean') return value
      throw mustBe(path, 'true or false')
    case 'str':
      if (typeof value === 'string' && (words?.includes(value) ?? /^[ -~]*$/.test(value))) return value
      throw mustBe(path, `one of the strings in the contract's source${words ? `: ${words.join(', ')}` : ''}`)
    case 'Code':
      if (typeof value === 'string' && code && new RegExp(code.pattern).test(value)) return value
      throw mustBe(path, `a Code: ${code?.rule}`)
    case 'Id':
    case 'Hash':
      return bytesToWire(value, type, path)
  }
}

function bytesToWire(value: unknown, type: 'Id' | 'Hash', path: string): Uint8Array {
  const length = BYTE_LENGTHS[type]
  if (value instanceof Uint8Array && value.length === length) return value
  const digits = typeof value !== 'string' ? '' : UUID.test(value) ? value.replaceAll('-', '') : value
  if (digits.length === 2 * length && /^[0-9a-f]*$/i.test(digits)) return unhex(digits)
  throw mustBe(path, `${2 * length} hexadecimal digits or ${length} bytes`)
}

const mustBe = (path: string, what: string) => new InvalidInput(`${path} must be ${what}`)

const defaultOf = ({ name, encodedDefault }: AbiField): Value =>
  unpackSigned(unhex(encodedDefault ?? fail(`a row without its field ${name}`)))

/**
 * Return a row's fields in the codec's form. Another version of the contract may have written the row, so fields that
 * it lacks get their defaults, and further ones are ignored.
 */
export const storedFields = (value: Value | undefined, fields: readonly AbiField[]): Value[] =>
  fields.map((field, at) => row(value)[at] ?? defaultOf(field))

/** Return a value as programs get it. Throws ProofError if it is of another type. */
export function fromWire(value: Value | undefined, type: AbiType): unknown {
  if (typeof type === 'string') return scalarFromWire(value, type)
  if ('list' in type) return row(value).map((item) => fromWire(item, type.list))
  if ('tuple' in type) return type.tuple.map((part, at) => fromWire(row(value)[at], part))
  const values = storedFields(value, type.fields)
  return Object.fromEntries(type.fields.map((field, at) => [field.name, fromWire(values[at], field.type)]))
}

function scalarFromWire(value: Value | undefined, type: Scalar): unknown {
  switch (type) {
    case 'int':
      demand(typeof value === 'number' || typeof value === 'bigint', 'something else than an integer')
      return BigInt(value)
    case 'bool':
      return boolean(value)
    case 'str':
    case 'Code':
      return text(value)
    case 'Id':
    case 'Hash':
      return hex(fixedBytes(BYTE_LENGTHS[type])(value))
  }
}

/** Return a value whose type is not known: as `fromWire` would, except that rows are arrays. */
export function untypedFromWire(value: Value): unknown {
  if (Array.isArray(value)) return value.map(untypedFromWire)
  return value instanceof Uint8Array ? hex(value) : typeof value === 'number' ? BigInt(value) : value
}
