/**
 * The combinators from which the decoders in ./wire are built (web/generate_wire.py).
 *
 * A record is encoded as an array of its fields. A decoder takes what `unpack` returns, names the fields, and throws
 * ProofError for anything of another form, as the Python codec does.
 */

import { type Bytes, demand, fail } from './bytes'
import { type Value } from './codec'
import { type Row, bytes, number, row } from './rows'

export type Tagged = { tag: number }
export type Decoder<T> = (value: Value | undefined) => T
/** The decoder of a record whose first field is its tag. */
export type TaggedDecoder<T extends Tagged> = Decoder<T> & { readonly tag: T['tag'] }
type FieldDecoders<T> = { [Name in keyof T]: Decoder<T[Name]> }

const sources = new WeakMap<object, Row>()

/** Return the exact row that a record was decoded from, for hashing or signing it. */
export const sourceOf = (decoded: object): Row => sources.get(decoded) ?? fail('a record that was not decoded')

export const boolean: Decoder<boolean> = (value) =>
  typeof value === 'boolean' ? value : fail('something else than a boolean')

/** Integers above 2^53 are rounded, so that one absurd expiry time cannot make a whole list unreadable. */
export const integer: Decoder<number> = (value) => (typeof value === 'bigint' ? Number(value) : number(value))

/* @__NO_SIDE_EFFECTS__ */
export function fixedBytes(length: number): Decoder<Bytes> {
  return (value) => (bytes(value).length === length ? bytes(value) : fail('bytes of another length'))
}

export const bytes16 = fixedBytes(16)
export const bytes32 = fixedBytes(32)

/* @__NO_SIDE_EFFECTS__ */
export function oneOf<const T extends string | number>(...allowed: T[]): Decoder<T> {
  return (value) => allowed.find((one) => one === value) ?? fail('an unknown constant')
}

/* @__NO_SIDE_EFFECTS__ */
export function nullable<T>(decode: Decoder<T>): Decoder<T | null> {
  return (value) => (value === null ? null : decode(value))
}

/* @__NO_SIDE_EFFECTS__ */
export function list<T>(decode: Decoder<T>): Decoder<T[]> {
  return (value) => row(value).map((item) => decode(item))
}

function rowOfLength(value: Value | undefined, length: number): Row {
  const items = row(value)
  demand(items.length === length, 'another number of fields')
  return items
}

/* @__NO_SIDE_EFFECTS__ */
export function tuple<T extends unknown[]>(...decoders: FieldDecoders<T>): Decoder<T> {
  return (value) => rowOfLength(value, decoders.length).map((item, at) => decoders[at]!(item)) as T
}

/* @__NO_SIDE_EFFECTS__ */
export function record<T extends object>(decoders: FieldDecoders<T>): Decoder<T> {
  const fields = Object.entries<Decoder<unknown>>(decoders)
  return (value) => {
    const items = rowOfLength(value, fields.length)
    const decoded: Record<string, unknown> = {}
    fields.forEach(([name, decode], at) => (decoded[name] = decode(items[at])))
    sources.set(decoded, items)
    return decoded as T
  }
}

/* @__NO_SIDE_EFFECTS__ */
export function tagged<T extends Tagged>(tag: T['tag'], decoders: FieldDecoders<Omit<T, 'tag'>>): TaggedDecoder<T> {
  return Object.assign(record({ tag: oneOf(tag), ...decoders } as FieldDecoders<T>), { tag })
}

/* @__NO_SIDE_EFFECTS__ */
export function union<T extends Tagged[]>(...members: { [At in keyof T]: TaggedDecoder<T[At]> }): Decoder<T[number]> {
  return (value) => (members.find(({ tag }) => tag === row(value)[0]) ?? fail('an unknown tag'))(value)
}
