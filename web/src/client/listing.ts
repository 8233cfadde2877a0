/** Check a page of a table or an index (p2pledger/contracts/listing.py, sorting.py and trie.py). */

import { type Bytes, compare, concat, demand, equal, fail, hex, joined, utf8 } from '../core/bytes'
import { type Value, arrayHead } from '../core/codec'
import { row } from '../core/rows'
import type { RowsReply } from '../core/wire/contracts'
import { type Abi, type AbiIndex, type AbiTable, type AbiType, lookUpName } from './abi'
import { fromWire, partsOf, storedFields, toWire } from './contract-values'
import { InvalidInput } from './errors'
import { packSigned, unpackSigned } from './signed-codec'

/** The byte after a table's or an index's name in a state key. */
const [ROWS, ENTRIES, NODES] = [0, 1, 2]
const CONTRACT_ROWS = 0xc2

const prefixOf = (name: string, kind: number): Bytes => concat(utf8(name), Uint8Array.of(kind))
const contractPrefix = (abi: Abi): Bytes => concat(Uint8Array.of(CONTRACT_ROWS), prefixOf(abi.name, 0))
const startsWith = (data: Bytes, prefix: Bytes): boolean => equal(data.subarray(0, prefix.length), prefix)

/** Return the state key of a row. Throws InvalidInput. */
export function rowKey(abi: Abi, table: string, key: unknown): Bytes {
  const encoded = packSigned(toWire(key, lookUpName(abi, 'table', abi.tables, table).key, 'key', { code: abi.code }))
  return concat(contractPrefix(abi), prefixOf(table, ROWS), encoded)
}

/** Encode scalars so that the bytes sort as the values do. */
const sortable = (values: readonly Value[]): Bytes => joined(values.map(sortableScalar))

function sortableScalar(value: Value): Bytes {
  if (value instanceof Uint8Array) return value
  if (typeof value === 'string') return concat(utf8(value), Uint8Array.of(0))
  if (typeof value === 'boolean') return Uint8Array.of(Number(value))
  demand(typeof value === 'number' || typeof value === 'bigint', 'a part of a key that is not a scalar')
  const data = new Uint8Array(8)
  new DataView(data.buffer).setBigUint64(0, BigInt(value) + 2n ** 63n)
  return data
}

/** Yield the members of a radix tree that are above `after`, in order. Nodes are read only when they are needed. */
function* members(read: (name: Bytes) => Bytes | null, after: Bytes, name: Bytes = new Uint8Array()): Generator<Bytes> {
  const node = read(name) ?? (name.length ? fail('a tree that lacks a node') : null)
  if (node === null) return
  const path = concat(name, node.subarray(1, 1 + node[0]!))
  const children = node.subarray(1 + node[0]!)
  if (!children.length && compare(path, after) > 0) yield path
  for (const child of children) {
    const below = concat(path, Uint8Array.of(child))
    if (compare(below, after.subarray(0, below.length)) >= 0) yield* members(read, after, below)
  }
}

/** The rows of a table whose key begins with some values, or those of an index whose fields do. */
export class Listing {
  readonly equal: Value[]
  /** Whether this is one list of an ordered table, whose tree proves that no row is left out. */
  readonly followsTree: boolean
  private readonly index: AbiIndex | undefined
  private readonly table: AbiTable
  private readonly rowPrefix: Bytes
  /** The bytes with which the positions of all rows begin. */
  private readonly start: Bytes

  /** Throws InvalidInput. */
  constructor(
    private readonly abi: Abi,
    private readonly source: string,
    given: readonly unknown[],
  ) {
    const found = lookUpName<AbiTable | AbiIndex>(abi, 'table or index', { ...abi.tables, ...abi.indexes }, source)
    this.index = 'table' in found ? found : undefined
    this.table = 'table' in found ? abi.tables[found.table]! : found
    this.rowPrefix = prefixOf(this.index?.table ?? source, ROWS)
    const types = this.filtered(partsOf(this.table.key), partsOf(this.table.value))
    if (!Array.isArray(given) || given.length > types.length) {
      throw new InvalidInput(`equal must be an array of at most ${types.length} values`)
    }
    this.equal = Array.from(given, (value, at) => toWire(value, types[at]!, `equal[${at}]`, { code: abi.code }))
    this.followsTree = !this.index && this.table.orderedPer === given.length
    if (this.index || this.followsTree) {
      this.start = concat(prefixOf(source, this.index ? ENTRIES : NODES), sortable(this.equal))
    } else {
      const head = typeof this.table.key === 'string' ? [] : [arrayHead(types.length)]
      this.start = concat(this.rowPrefix, ...head, ...this.equal.map(packSigned))
    }
  }

  /** Throw InvalidInput unless a page can continue after this position. */
  requirePosition(after: Bytes): void {
    if (after.length && !startsWith(after, this.start)) {
      throw new InvalidInput('`after` is from another listing; pass the `next` of the page before')
    }
  }

  /** Return the rows of a reply whose values are proven, if they are the right ones. Throws ProofError. */
  rowsOf(reply: RowsReply, after: Bytes, limit: number): { key: unknown; value: unknown }[] {
    demand(reply.rows.length <= limit, 'more rows than were asked for')
    const rows = reply.rows.map(({ key, value }) => this.decode(key, value ?? fail('a row that does not exist')))
    let last = after
    for (const { position } of rows) {
      demand(startsWith(position, this.start), 'a row that is not in this listing')
      demand(compare(position, last) > 0, 'rows that are repeated or out of order')
      last = position
    }
    demand(reply.next === null || (rows.length > 0 && equal(reply.next, last)), 'a page that ends at another row')
    if (this.followsTree) this.checkComplete(reply, after, rows)
    return rows.map(({ key, value }) => ({ key, value }))
  }

  /** Return the parts of the key or the indexed fields, whichever a listing can be narrowed by. */
  private filtered<T extends AbiType | Value>(key: readonly T[], value: readonly T[]): readonly T[] {
    return this.index?.fields.map(({ of, position }) => (of === 'key' ? key : value)[position]!) ?? key
  }

  private decode(stateKey: Bytes, data: Bytes) {
    const prefix = concat(contractPrefix(this.abi), this.rowPrefix)
    demand(startsWith(stateKey, prefix), 'a row of another table')
    const [key, value] = [unpackSigned(stateKey.subarray(prefix.length)), unpackSigned(data)]
    return {
      position: this.positionOf(key, value),
      key: fromWire(key, this.table.key),
      value: fromWire(value, this.table.value),
    }
  }

  private positionOf(key: Value, value: Value): Bytes {
    const parts = typeof this.table.key === 'string' ? [key] : row(key)
    if (this.followsTree) return concat(prefixOf(this.source, NODES), sortable(parts))
    if (!this.index) return concat(this.rowPrefix, packSigned(key))
    const type = this.table.value
    const fields = typeof type !== 'string' && 'fields' in type ? storedFields(value, type.fields) : [value]
    return concat(prefixOf(this.source, ENTRIES), sortable([...this.filtered(parts, fields), ...parts]))
  }

  private checkComplete({ order, next }: RowsReply, after: Bytes, rows: readonly { position: Bytes }[]): void {
    const root = concat(contractPrefix(this.abi), this.start)
    const nodes = new Map(order.map(({ key, value }) => [hex(key), value]))
    const read = (name: Bytes) => {
      const node = nodes.get(hex(concat(root, name)))
      return node === undefined ? fail('a page without the proof of its order') : node
    }
    const expected = members(read, after.subarray(this.start.length))
    for (const { position } of rows) {
      const { done, value } = expected.next()
      demand(!done && equal(concat(this.start, value), position), 'a page that leaves out a row')
    }
    demand(next !== null || expected.next().done === true, 'a last page that leaves out rows')
  }
}
