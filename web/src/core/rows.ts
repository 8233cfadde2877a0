/** Decoded values are rows of fields. Each reader throws ProofError for a field of another type. Records have decoders in ./wire. */

import { type Bytes, demand } from './bytes'
import { type Value } from './codec'

export type Row = readonly Value[]
type Field = Value | undefined

export const row = (value: Field): Row => (demand(Array.isArray(value), 'something else than a list'), value as Row)
export const bytes = (value: Field): Bytes => (demand(value instanceof Uint8Array, 'something else than bytes'), value)
export const number = (value: Field): number => (demand(typeof value === 'number', 'something else than a number'), value)
export const text = (value: Field): string => (demand(typeof value === 'string', 'something else than text'), value)
export const maybe = <T>(read: (value: Field) => T, value: Field): T | null => (value === null ? null : read(value))

/** The year 10000: what ends then has no end. */
export const NEVER_MS = 253_402_300_800_000

/** A time or count that somebody else chose. It may have 64 bits, and must not make a whole list unreadable. */
export const capped = (value: Field): number => (typeof value === 'bigint' ? NEVER_MS : Math.min(number(value), NEVER_MS))
