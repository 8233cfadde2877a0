/** The codec with negative integers, which only the values of contracts have. */

import { type Bytes, demand, joined } from '../core/bytes'
import { Reader, type Value, arrayHead, pack } from '../core/codec'

const INT8 = 0xd0
const WIDTHS = [1, 2, 4, 8]
const FIXED_MIN = -32

/** Return the canonical bytes of a value whose integers may be negative. */
export function packSigned(value: Value): Bytes {
  if (Array.isArray(value)) return joined([arrayHead(value.length), ...value.map(packSigned)])
  const isNegative = (typeof value === 'number' || typeof value === 'bigint') && value < 0
  return isNegative ? packNegative(BigInt(value)) : pack(value)
}

function packNegative(value: bigint): Bytes {
  if (value >= FIXED_MIN) return Uint8Array.of(Number(value))
  const form = WIDTHS.findIndex((width) => BigInt.asIntN(8 * width, value) === value)
  demand(form >= 0, `number ${value}`)
  const wide = new Uint8Array(8)
  new DataView(wide.buffer).setBigInt64(0, value)
  return Uint8Array.of(INT8 + form, ...wide.subarray(8 - WIDTHS[form]!))
}

/** Decode a value whose integers may be negative. Throws ProofError unless its bytes are canonical. */
export const unpackSigned = (data: Bytes): Value => new SignedReader(data).whole()

class SignedReader extends Reader {
  override value(depth: number): Value {
    const first = this.data[this.at] ?? 0
    if (first >= 256 + FIXED_MIN) return BigInt(this.take(1)[0]! - 256)
    const width = WIDTHS[first - INT8]
    if (width === undefined) return super.value(depth)
    const digits = this.take(1 + width).subarray(1)
    const unsigned = digits.reduce((sum, byte) => (sum << 8n) | BigInt(byte), 0n)
    const value = BigInt.asIntN(8 * width, unsigned)
    demand(value < 0 && packNegative(value)[0] === first, 'an integer that has a shorter encoding')
    return value
  }
}
