/** The description of a contract that `p2pledger contract abi` writes (p2pledger/contracts/abi.py). */

import { InvalidInput } from './errors'

export const ABI_FORMAT = 'p2pledger/abi/1'

/** A contract's `int`. Use a bigint beyond 2^53. Results are always bigints. */
export type IntInput = number | bigint
/** A contract's `Id` or `Hash`: hexadecimal digits, bytes or, for an `Id`, a UUID. Results are lower-case digits. */
export type IdInput = string | Uint8Array

export type Scalar = 'int' | 'bool' | 'str' | 'Id' | 'Hash' | 'Code'
export type RowType = { readonly row: string; readonly fields: readonly AbiField[] }
export type AbiType = Scalar | RowType | { readonly list: AbiType } | { readonly tuple: readonly AbiType[] }

export interface AbiField {
  readonly name: string
  readonly type: AbiType
  /** The field's default value in MessagePack, as hexadecimal digits. */
  readonly encodedDefault?: string
}

export interface AbiTable {
  readonly key: AbiType
  readonly value: AbiType
  /** For an ordered table: how many of the key's first parts choose one sorted list. */
  readonly orderedPer?: number
}

export interface AbiIndex {
  readonly table: string
  readonly fields: readonly { readonly name: string; readonly of: 'key' | 'value'; readonly position: number }[]
}

/** The TypeScript types of one contract. With an ABI in JSON, they are as loose as here. */
export interface ContractTypes {
  actions: Record<string, object>
  tables: Record<string, { key: unknown; value: unknown }>
  listings: Record<string, { equal: readonly unknown[]; key: unknown; value: unknown }>
  events: Record<string, object>
}

export interface Abi<Types extends ContractTypes = ContractTypes> {
  readonly format: typeof ABI_FORMAT
  readonly name: string
  /** The hash of the version that this describes. The chain refuses a call that was made for another version. */
  readonly program: string
  readonly actions: Readonly<Record<string, { readonly steps: number; readonly parameters: readonly AbiField[] }>>
  readonly tables: Readonly<Record<string, AbiTable>>
  readonly indexes: Readonly<Record<string, AbiIndex>>
  readonly events: Readonly<Record<string, RowType>>
  /** Why a call can fail, by number. The first `faults` of them are the language's, and the rest the author's. */
  readonly reasons: readonly string[]
  readonly faults: number
  /** The only values that a `str` argument may have. */
  readonly words: readonly string[]
  /** What a `Code` looks like, if the contract's language has that type. */
  readonly code?: { readonly pattern: string; readonly rule: string }
  /** Never set: it only carries the types. */
  readonly types?: Types
}

/** Return an action, a table or the like by its name. Throws InvalidInput. */
export function lookUpName<T>(abi: Abi, what: string, known: Readonly<Record<string, T>>, name: string): T {
  if (Object.hasOwn(known, name)) return known[name]!
  throw new InvalidInput(`${abi.name} has no ${what} "${name}"; it has: ${Object.keys(known).join(', ') || 'none'}`)
}
