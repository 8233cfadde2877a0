/**
 * Opening what was sealed: with the shares of t validators (p2pledger/health/threshold), or with the patient's own box key
 * (p2pledger/records/manifest.py).
 */

import { xchacha20poly1305 } from '@noble/ciphers/chacha.js'
import { type Bytes, concat, demand, fail } from './bytes'
import { type Value, pack, unpack } from './codec'
import { BASE, ORDER, type Point, asPoint, asScalar, little, sha256, wide, x25519 } from './crypto'
import { bytes } from './rows'
import { boxCipher } from './sealing'
import { type EqualLogs, type ReleasedShare, decodeCapsule, decodeReleasedShare, decodeSealed } from './wire/records'
import { type ThresholdKey, decodeActiveKey } from './wire/state'

const XCHACHA20_POLY1305 = 1
const NO_NONCE = new Uint8Array(24)

export function decrypt(key: Bytes, nonce: Bytes, data: Bytes, context: Bytes): Bytes {
  try {
    return xchacha20poly1305(key, nonce, context).decrypt(data)
  } catch {
    return fail('sealed bytes that do not open')
  }
}

/** By secret, for as long as that lives, and by ephemeral key: a validator seals all shares of an answer with one. */
const agreements = new WeakMap<Bytes, Map<string, { own: Bytes; shared: Bytes }>>()

function agreement(secret: Bytes, ephemeral: Bytes): { own: Bytes; shared: Bytes } {
  const known = agreements.get(secret) ?? new Map()
  const name = ephemeral.join()
  if (!known.has(name)) known.set(name, { own: x25519.getPublicKey(secret), shared: x25519.getSharedSecret(secret, ephemeral) })
  agreements.set(secret, known)
  return known.get(name)
}

/** What was sealed to a key for one purpose (threshold/encryption.py). */
export function openSealed(secret: Bytes, sealed: Bytes, context: Bytes): Bytes {
  demand(sealed.length >= 48, 'bytes too short to be sealed')
  const ephemeral = sealed.subarray(0, 32)
  const { own, shared } = agreement(secret, ephemeral)
  const key = wide('p2pl/sealed/1', concat(ephemeral, own, context), shared).slice(0, 32)
  return decrypt(key, NO_NONCE, sealed.subarray(32), new Uint8Array())
}

const mod = (value: bigint) => ((value % ORDER) + ORDER) % ORDER

function inverse(value: bigint): bigint {
  let [a, b, x, y] = [mod(value), ORDER, 1n, 0n]
  while (b) {
    const quotient = a / b
    ;[a, b, x, y] = [b, a - quotient * b, y, x - quotient * y]
  }
  return mod(x)
}

/** Lagrange at 0: the part of holder `index` among `indices`. */
export function coefficient(index: number, indices: readonly number[]): bigint {
  let [above, below] = [1n, 1n]
  for (const other of indices)
    if (other !== index) {
      above = mod(above * BigInt(other))
      below = mod(below * BigInt(other - index))
    }
  return mod(above * inverse(below))
}

export type JointKey = ThresholdKey

/** From the state value of a key epoch. */
export const readJointKey = (active: Value | undefined): JointKey => decodeActiveKey(active).key

/** X_i, from the public commitments. */
function publicShare(key: JointKey, index: number): Point {
  return key.commitments.map((one) => asPoint(one)).reduceRight((sum, point) => sum.multiplyUnsafe(BigInt(index)).add(point))
}

const challenge = (purpose: string, data: Value) => mod(little(wide(purpose, pack(data))))

/** Whether log_B X_i = log_U D_i for this access: names a validator that lies. */
function isProved(proof: EqualLogs, key: Point, base: Point, image: Point, context: Bytes): boolean {
  const [e, z] = [asScalar(proof.e), asScalar(proof.z)]
  const first = BASE.multiplyUnsafe(z).subtract(key.multiplyUnsafe(e))
  const second = base.multiplyUnsafe(z).subtract(image.multiplyUnsafe(e))
  return challenge('p2pl/dleq/1', [context, key.toBytes(), base.toBytes(), image.toBytes(), first.toBytes(), second.toBytes()]) === e
}

/** The content key of a record from validators' shares, and who sent something else than its share. */
export function openCapsule(
  key: JointKey, capsule: Bytes, label: Value, access: Value, reader: Bytes, shares: ReadonlyMap<number, Bytes>,
): { contentKey: Bytes; wrong: number[] } {
  const { u, wrapped } = decodeCapsule(unpack(capsule))
  const named = pack(label)
  const context = (index: number) => pack([label, sha256(capsule), access, index, key.shareEpoch])
  const open = (good: ReadonlyMap<number, ReleasedShare>): Bytes => {
    const indices = [...good.keys()]
    const secret = indices.map((index) => asPoint(good.get(index)!.image).multiplyUnsafe(coefficient(index, indices))).reduce((a, b) => a.add(b))
    return decrypt(wide('p2pl/capsule-key/1', named, secret.toBytes()).slice(0, 32), NO_NONCE, wrapped, named)
  }
  const read = new Map<number, ReleasedShare>()
  const wrong: number[] = []
  for (const [index, sealed] of [...shares].sort(([a], [b]) => a - b))
    try {
      read.set(index, decodeReleasedShare(unpack(openSealed(reader, sealed, context(index)))))
    } catch {
      wrong.push(index)
    }
  const threshold = key.commitments.length
  const first = new Map([...read].slice(0, threshold))
  if (first.size === threshold)
    try {
      return { contentKey: open(first), wrong }
    } catch {
      // one of them lies: the proofs say who
    }
  const good = new Map<number, ReleasedShare>()
  for (const [index, share] of read) {
    const image = asPoint(share.image)
    if (isProved(share.proof, publicShare(key, index), asPoint(u), image, context(index))) good.set(index, share)
    else wrong.push(index)
  }
  demand(good.size >= threshold, `${good.size} good shares, ${threshold} are needed`)
  return { contentKey: open(new Map([...good].slice(0, threshold))), wrong }
}

/** Opens libsodium's sealed boxes; null for one that is sealed to another key. */
export function boxOpener(secret: Bytes): (sealed: Bytes) => Bytes | null {
  const own = x25519.getPublicKey(secret)
  return (sealed) => {
    const ephemeral = sealed.slice(0, 32)
    try {
      return boxCipher(x25519.getSharedSecret(secret, ephemeral), ephemeral, own).decrypt(sealed.slice(32))
    } catch {
      return null
    }
  }
}

/** A record or manifest of the vault, by the patient's box, which is the last; null where that is another key's. */
export async function openObject(sealed: Bytes, context: Bytes, open: (box: Bytes) => Bytes | null): Promise<Bytes | null> {
  const { algorithm, nonce, ciphertext, keys } = decodeSealed(unpack(sealed))
  const key = open(bytes(keys.at(-1)))
  if (key === null) return null
  const bound = pack([context, algorithm, keys])
  if (algorithm === XCHACHA20_POLY1305) return decrypt(key, nonce, ciphertext, bound)
  const aes = await crypto.subtle.importKey('raw', concat(key), 'AES-GCM', false, ['decrypt'])
  const opened = crypto.subtle.decrypt({ name: 'AES-GCM', iv: concat(nonce), additionalData: concat(bound) }, aes, concat(ciphertext))
  return opened.then((data) => new Uint8Array(data), () => fail('sealed bytes that do not open'))
}
