/** Who the owner of a secret is at each organisation (p2pledger/wallet/keyring.py). */

import { type Bytes, compare, equal } from './bytes'
import { pack } from './codec'
import { derived, publicOf, sign, x25519 } from './crypto'

export interface Signer { account: Bytes; sign(message: Bytes): Promise<Bytes> }
export interface Persona extends Signer { organisation: Bytes; did: Bytes; box: Bytes }

export interface Wallet {
  secret: Bytes
  /** Secrets before this one, the newest first: they open what was sealed to them. */
  former: readonly Bytes[]
  /** Organisation and id there, where it is not the one that the secret derives. */
  ids: readonly (readonly [Bytes, Bytes])[]
  /** Organisation and the box secrets there of a wallet that was lost. */
  recovered: readonly (readonly [Bytes, readonly Bytes[]])[]
}

export const walletOf = (secret: Bytes): Wallet => ({ secret, former: [], ids: [], recovered: [] })

/** Set one organisation's entry in `ids` or `recovered`, which a wallet file keeps sorted. */
export const withEntry = <T>(pairs: readonly (readonly [Bytes, T])[], organisation: Bytes, value: T) =>
  [...pairs.filter(([at]) => !equal(at, organisation)), [organisation, value] as const].sort((a, b) => compare(a[0], b[0]))

export const seedOf = (secret: Bytes, place: Bytes, purpose: 'sign' | 'box' | 'id' | 'guardian'): Bytes => derived(secret, pack([place, purpose]), 'p2pl/wallet/1')

/** Of all box keys that the owner has and had there, the present one first. */
export const boxSecrets = (wallet: Wallet, organisation: Bytes): Bytes[] => [
  ...[wallet.secret, ...wallet.former].map((secret) => seedOf(secret, organisation, 'box')),
  ...(wallet.recovered.find(([at]) => equal(at, organisation))?.[1] ?? []),
]

export const signerOf = (seed: Bytes): Signer => ({ account: publicOf(seed), sign: async (message) => sign(seed, message) })

/** With the id under which this secret registers; after a recovery the ledger knows another. */
export const personaAt = (secret: Bytes, organisation: Bytes): Persona => ({
  ...signerOf(seedOf(secret, organisation, 'sign')),
  organisation,
  did: seedOf(secret, organisation, 'id').slice(0, 16),
  box: x25519.getPublicKey(seedOf(secret, organisation, 'box')),
})
