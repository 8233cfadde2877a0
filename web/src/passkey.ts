/** A passkey in place of a password: its PRF gives 32 bytes that no server gets, and they seal the wallet. */

import { type Bytes, concat, hex, random, unhex, utf8 } from './core/bytes'
import { derived } from './core/crypto'
import { NoPasskey } from './core/errors'
import type { Kept } from './keep'
import { shown, words } from './words'

export interface Passkey { id: Bytes; salt: Bytes }

const ALGORITHMS = [-8, -7, -257]
/** The same for everybody, because a browser that has lost its data knows no other. Passkeys of 0.3.0 have a random one. */
const SALT = utf8('p2pl/passkey/1')

/** Whether trying has a chance. A passkey belongs to a host's name, so an address of digits has none. */
export async function mayHavePasskey(): Promise<boolean> {
  if (!window.PublicKeyCredential || /^[\d.]+$|:/.test(location.hostname)) return false
  const able = await PublicKeyCredential.getClientCapabilities?.().catch(() => undefined)
  return able?.['extension:prf'] !== false
}

/** Whether the device itself can check a fingerprint, face or PIN. Otherwise a password is offered first. */
export const hasBuiltInPasskey = (): Promise<boolean> => PublicKeyCredential.isUserVerifyingPlatformAuthenticatorAvailable().catch(() => false)

/** A new passkey, and the passphrase that it gives. Throws NoPasskey. */
export async function makePasskey(): Promise<[Passkey, string]> {
  const name = `${words.nav.records}, ${shown.moment(Date.now())}` // If she has several, she must pick the newest.
  const made = await answered(navigator.credentials.create({
    publicKey: {
      rp: { name },
      user: { id: concat(random(16)), name, displayName: name },
      challenge: concat(random(32)),
      pubKeyCredParams: ALGORITHMS.map((alg) => ({ type: 'public-key', alg })),
      authenticatorSelection: { residentKey: 'required', requireResidentKey: true, userVerification: 'required' },
      extensions: evaluating(SALT),
    },
  }))
  const passkey = { id: new Uint8Array(made.rawId), salt: SALT }
  if (!made.getClientExtensionResults().prf?.enabled) {
    dropPasskey(passkey.id)
    throw new NoPasskey('it has no PRF')
  }
  // Asked again, as it will be later: nothing is sealed to a passkey that answers only once.
  return [passkey, await passphraseOf(passkey)]
}

/** Throws NoPasskey. */
export const passphraseOf = async ({ id, salt }: Passkey): Promise<string> => (await askPasskey([id], salt))[1]

/** The passkey that the visitor picks among hers for this site, and its passphrase. Throws NoPasskey. */
export const pickPasskey = (): Promise<[Passkey, string]> => askPasskey([], SALT)

export const copyKeyOf = (passphrase: string): Bytes => derived(unhex(passphrase), new Uint8Array(), 'p2pl/copy/1')

/** What to store together with a wallet that is sealed to a new passkey. */
export const passkeyEntries = (passkey: Passkey, passphrase: string): Partial<Kept> => ({ passkey, copyKey: copyKeyOf(passphrase), copied: undefined })

/** Ask the password manager to stop offering a passkey. Not every browser can. */
export function dropPasskey(id: Bytes): void {
  const credentialId = btoa(String.fromCharCode(...id)).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '')
  const signals = PublicKeyCredential as { signalUnknownCredential?(which: object): Promise<void> }
  signals.signalUnknownCredential?.({ rpId: location.hostname, credentialId }).catch(console.warn)
}

async function askPasskey(ids: readonly Bytes[], salt: Bytes): Promise<[Passkey, string]> {
  const given = await answered(navigator.credentials.get({
    publicKey: {
      challenge: concat(random(32)),
      allowCredentials: ids.map((id) => ({ type: 'public-key', id: concat(id) })),
      userVerification: 'required',
      extensions: evaluating(salt),
    },
  }))
  const secret = given.getClientExtensionResults().prf?.results?.first
  if (secret?.byteLength !== 32) throw new NoPasskey('it gave no secret')
  return [{ id: new Uint8Array(given.rawId), salt }, hex(new Uint8Array(secret as ArrayBuffer))]
}

const evaluating = (salt: Bytes) => ({ prf: { eval: { first: concat(salt) } } })

async function answered(asked: Promise<Credential | null>): Promise<PublicKeyCredential> {
  const credential = await asked.catch(() => null)
  if (!credential) throw new NoPasskey('refused, or not there')
  return credential as PublicKeyCredential
}
