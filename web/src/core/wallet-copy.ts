/**
 * The copy of a wallet that a vault keeps for one passkey (p2pledger/records/wire/wallet_wire.py).
 *
 * It holds entries of the browser's store. The wallet is one of them, and stays sealed to the passkey inside the copy.
 * Each entry has a revision, so that devices which share a passkey can merge their changes, and so that an old copy
 * from a vault replaces nothing newer.
 */

import { xchacha20poly1305 } from '@noble/ciphers/chacha.js'
import { type Bytes, concat, demand, hex, unhex, utf8 } from './bytes'
import { pack } from './codec'
import { derived } from './crypto'
import { TooMuch } from './errors'
import { decrypt } from './opening'
import { type VaultLine, askVault } from './vault'
import { decodeDone } from './wire/privacy'
import { decodeWalletCopyReply } from './wire/wallet'
import { encodeFetchWalletCopy, encodeKeepWalletCopy } from './wire/log-requests'

/** By the entries' names. `json` is null for an entry that was removed. */
export type WalletCopy = Record<string, { revision: number; json: string | null }>

const FORMAT = 1
const [NONCE_BYTES, TAG_BYTES] = [24, 16]
/** Sizes are multiples of this, so that they say little about the content. */
const BLOCK_BYTES = 4096
const COPY_BYTES_MAX = 256 * 1024

/** Each hospital has its own name and key, so that hospitals cannot match their copies. */
const secretAt = (copyKey: Bytes, organisation: Bytes, purpose: 'name' | 'key') =>
  derived(copyKey, pack([organisation, purpose]), 'p2pl/copy/1')

export const toJson = (value: unknown): string =>
  JSON.stringify(value, (_, part) => (part instanceof Uint8Array ? { $bytes: hex(part) } : part))

export const fromJson = (json: string): unknown =>
  JSON.parse(json, (_, part) => (typeof part?.$bytes === 'string' ? unhex(part.$bytes) : part))

/** Return the copy with these entries. Those that differ get a new revision. */
export function withEntries(copy: WalletCopy, entries: Record<string, string | null>, nowMs: number): WalletCopy {
  const changed = Object.entries(entries)
    .filter(([name, json]) => json !== (copy[name]?.json ?? null))
    .map(([name, json]) => [name, { revision: Math.max(nowMs, (copy[name]?.revision ?? 0) + 1), json }])
  return { ...copy, ...Object.fromEntries(changed) }
}

/** Return the newest revision of each entry. The order of the copies does not matter. */
export function mergeCopies(copies: readonly WalletCopy[]): WalletCopy {
  const oldestFirst = copies
    .flatMap((copy) => Object.entries(copy))
    .sort(([, a], [, b]) => a.revision - b.revision || compareTexts(a.json ?? '', b.json ?? ''))
  return Object.fromEntries(oldestFirst.sort(([a], [b]) => compareTexts(a, b)))
}

const compareTexts = (a: string, b: string) => Number(a > b) - Number(a < b)

/** Throws TooMuch. */
export function sealCopy(copyKey: Bytes, organisation: Bytes, copy: WalletCopy): Bytes {
  const text = utf8(JSON.stringify([FORMAT, copy]))
  const size = Math.ceil((NONCE_BYTES + text.length + TAG_BYTES) / BLOCK_BYTES) * BLOCK_BYTES
  if (size > COPY_BYTES_MAX) throw new TooMuch('more notes than a vault keeps')
  const padded = new Uint8Array(size - NONCE_BYTES - TAG_BYTES).fill(' '.charCodeAt(0))
  padded.set(text)
  const nonce = crypto.getRandomValues(new Uint8Array(NONCE_BYTES))
  return concat(nonce, xchacha20poly1305(secretAt(copyKey, organisation, 'key'), nonce).encrypt(padded))
}

/** Throws ProofError for a copy that was changed, or is of another passkey, hospital or format. */
export function openCopy(copyKey: Bytes, organisation: Bytes, sealed: Bytes): WalletCopy {
  const [nonce, ciphertext] = [sealed.subarray(0, NONCE_BYTES), sealed.subarray(NONCE_BYTES)]
  const padded = decrypt(secretAt(copyKey, organisation, 'key'), nonce, ciphertext, new Uint8Array())
  const [format, copy] = JSON.parse(new TextDecoder().decode(padded))
  demand(format === FORMAT, 'a wallet copy in an unknown format')
  return copy
}

export async function fetchSealedCopy(vault: VaultLine, copyKey: Bytes, organisation: Bytes): Promise<Bytes | null> {
  const name = secretAt(copyKey, organisation, 'name')
  return (await askVault(vault, encodeFetchWalletCopy({ name }), decodeWalletCopyReply)).sealed
}

export async function storeSealedCopy(
  vault: VaultLine,
  copyKey: Bytes,
  patient: { organisation: Bytes; did: Bytes },
  sealed: Bytes,
): Promise<void> {
  const name = secretAt(copyKey, patient.organisation, 'name')
  await askVault(vault, encodeKeepWalletCopy({ pid: patient.did, name, sealed }), decodeDone)
}
