/** Sealing: to one box key (p2pledger/client/encryption.py), and to the validators' joint key (threshold/capsule.py). */

import { xchacha20poly1305 } from '@noble/ciphers/chacha.js'
import { hsalsa, xsalsa20poly1305 } from '@noble/ciphers/salsa.js'
import { blake2b } from '@noble/hashes/blake2.js'
import { type Bytes, concat, random, unhex, utf8 } from './bytes'
import { type Value, pack } from './codec'
import { BASE, ORDER, asPoint, little, scalarBytes, wide, x25519 } from './crypto'

/** `SECOND_GENERATOR` of p2pledger/health/threshold/group.py, which libsodium hashes to the curve. */
const SECOND_GENERATOR = 'bd9f640c74de3e42d058d953bc2a239f7e33c13e89001f5c18e006b2831a5cb8'

export function encrypt(key: Bytes, data: Bytes, context: Bytes): [nonce: Bytes, ciphertext: Bytes] {
  const nonce = random(24)
  return [nonce, xchacha20poly1305(key, nonce, context).encrypt(data)]
}

/** The cipher of libsodium's sealed box. */
export function boxCipher(shared: Bytes, ephemeral: Bytes, receiver: Bytes) {
  const words = (data: Bytes) => new Uint32Array(data.slice().buffer)
  const key = new Uint32Array(8)
  hsalsa(words(utf8('expand 32-byte k')), words(shared), new Uint32Array(4), key)
  return xsalsa20poly1305(new Uint8Array(key.buffer), blake2b(concat(ephemeral, receiver), { dkLen: 24 }))
}

export function sealTo(receiver: Bytes, data: Bytes): Bytes {
  const secret = random(32)
  const ephemeral = x25519.getPublicKey(secret)
  return concat(ephemeral, boxCipher(x25519.getSharedSecret(secret, receiver), ephemeral, receiver).encrypt(data))
}

/** TDH2: a key that only the validators' shares open, and only for this label. */
export function sealCapsule(contentKey: Bytes, label: Value, jointKey: Bytes): Bytes {
  const [r, w] = [little(random(64)) % ORDER, little(random(64)) % ORDER]
  const both = (scalar: bigint) => [BASE, asPoint(unhex(SECOND_GENERATOR))].map((point) => point.multiply(scalar).toBytes())
  const key = wide('p2pl/capsule-key/1', pack(label), asPoint(jointKey).multiply(r).toBytes()).slice(0, 32)
  const wrapped = xchacha20poly1305(key, new Uint8Array(24), pack(label)).encrypt(contentKey)
  const u = both(r)
  const e = little(wide('p2pl/capsule-proof/1', pack([label, wrapped, ...u, ...both(w)]))) % ORDER
  return pack([...u, scalarBytes(e), scalarBytes((w + e * r) % ORDER), wrapped])
}
