/** Claim codes, and the operations that claim a record and undo a merge (p2pledger/wallet/claim_codes.py, claims.py). */

import { type Bytes, concat, equal, utf8 } from './bytes'
import { type Value } from './codec'
import { tagged, x25519 } from './crypto'
import { type Signer, signerOf } from './keyring'
import { capped } from './rows'
import { decodeIssuedCode, decodeRecoveryCode } from './wire/state'
import { encodeDeskRecoverySet, encodePatientClaim, encodePatientReclaim, encodePatientSeparate } from './wire/operations'

const PURPOSE = 'p2pl/claim-code/1'
const ALPHABET = '0123456789ABCDEFGHJKMNPQRSTVWXYZ'
const [RANDOM_SYMBOLS, SYMBOLS] = [22, 24]

export interface ClaimCode { signer: Signer; wrappingKey: Bytes }
export interface IssuedCode { pid: Bytes; custodian: Bytes; expiresMs: number; wrappedBox: Bytes; replacedMs: number | null; usedMs: number | null }
/** The public box key that a patient had before the claim, and its wrapped secret. */
export interface FirstBox { box: Bytes; wrapped: Bytes }

/** Parses a typed code, ignoring case, spaces and dashes. Returns null if it has a typing mistake. */
export function parseCode(text: string): ClaimCode | null {
  const typed = text.toUpperCase().replace(/[^\p{L}\p{N}]/gu, '').replace(/O/g, '0').replace(/[IL]/g, '1')
  const derived = (purpose: string) => tagged(PURPOSE, utf8(`${purpose}:${typed.slice(0, RANDOM_SYMBOLS)}`))
  const checksum = Array.from(derived('check').subarray(0, 2), (byte) => ALPHABET[byte % 32]).join('')
  const isValid = typed.length === SYMBOLS && [...typed].every((symbol) => ALPHABET.includes(symbol)) && typed.endsWith(checksum)
  return isValid ? { signer: signerOf(derived('sign')), wrappingKey: derived('wrap') } : null
}

/** Encrypts a patient's first box secret with a one-time pad, or decrypts it again. */
export function wrap(secret: Bytes, key: Bytes, pid: Bytes): Bytes {
  const pad = tagged(PURPOSE, concat(utf8('pad:'), key, pid))
  return secret.map((byte, at) => byte ^ pad[at]!)
}

/** Returns the secret that opens the records from before the claim, if one of these box secrets wrapped it. */
export const firstBoxSecrets = (first: FirstBox | null, pid: Bytes, secrets: readonly Bytes[]): Bytes[] =>
  first ? secrets.map((key) => wrap(first.wrapped, key, pid)).filter((secret) => equal(x25519.getPublicKey(secret), first.box)) : []

export function readIssuedCode(value: Value): IssuedCode {
  const code = decodeIssuedCode(value)
  return { ...code, expiresMs: capped(code.expiresMs) }
}

/** The patient's key at the custodian sends it, and the code's key cosigns. */
export const claim = (code: ClaimCode, { pid, wrappedBox }: IssuedCode, boxSecret: Bytes): Value =>
  encodePatientClaim({ pid, box: x25519.getPublicKey(boxSecret), wrappedBox: wrap(wrap(wrappedBox, code.wrappingKey, pid), boxSecret, pid) })

/** A code with which the desk replaces a lost key (p2pledger/health/enrolment/desk_recovery.py). */
export function readRecoveryCode(value: Value) {
  const { pid, custodian, lostKey, dueMs, expiresMs } = decodeRecoveryCode(value)
  return { pid, custodian, lostKey, dueMs: capped(dueMs), expiresMs: capped(expiresMs) }
}

/** Either answer also cancels a pending code. */
export const allowDeskRecovery = (pid: Bytes, isAllowed: boolean): Value => encodeDeskRecoverySet({ pid, isAllowed })
export const reclaim = (pid: Bytes, box: Bytes): Value => encodePatientReclaim({ pid, box })

export const separate = (pid: Bytes, other: Bytes): Value => encodePatientSeparate({ pid, other })
