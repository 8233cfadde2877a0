/** A passkey in place of a password: its PRF gives 32 bytes that never leave this device, and they seal the wallet. */

import { type Bytes, concat, hex, random } from './core/bytes'
import { NoPasskey } from './core/errors'

export interface Passkey { id: Bytes; salt: Bytes }

const ALGORITHMS = [-8, -7, -257]

/** Whether trying has a chance. A passkey belongs to a host's name, so an address of digits has none. */
export async function mayHavePasskey(): Promise<boolean> {
  if (!window.PublicKeyCredential || /^[\d.]+$|:/.test(location.hostname)) return false
  const able = await PublicKeyCredential.getClientCapabilities?.().catch(() => undefined)
  return able?.['extension:prf'] !== false
}

/** Whether the device itself can check a fingerprint, face or PIN. Otherwise a password is offered first. */
export const hasBuiltInPasskey = (): Promise<boolean> => PublicKeyCredential.isUserVerifyingPlatformAuthenticatorAvailable().catch(() => false)

/** A new passkey, and the passphrase that it gives. Throws NoPasskey. */
export async function makePasskey(name: string): Promise<[Passkey, string]> {
  const salt = random(32)
  const made = await answered(navigator.credentials.create({
    publicKey: {
      rp: { name },
      user: { id: concat(random(16)), name, displayName: name },
      challenge: concat(random(32)),
      pubKeyCredParams: ALGORITHMS.map((alg) => ({ type: 'public-key', alg })),
      authenticatorSelection: { residentKey: 'preferred', userVerification: 'required' },
      extensions: evaluating(salt),
    },
  }))
  if (!made.getClientExtensionResults().prf?.enabled) throw new NoPasskey('it has no PRF')
  const passkey = { id: new Uint8Array(made.rawId), salt }
  // Asked again, as it will be later: nothing is sealed to a passkey that answers only once.
  return [passkey, await passphraseOf(passkey)]
}

/** Throws NoPasskey. */
export async function passphraseOf({ id, salt }: Passkey): Promise<string> {
  const given = await answered(navigator.credentials.get({
    publicKey: {
      challenge: concat(random(32)),
      allowCredentials: [{ type: 'public-key', id: concat(id) }],
      userVerification: 'required',
      extensions: evaluating(salt),
    },
  }))
  const secret = given.getClientExtensionResults().prf?.results?.first
  if (secret?.byteLength !== 32) throw new NoPasskey('it gave no secret')
  return hex(new Uint8Array(secret as ArrayBuffer))
}

const evaluating = (salt: Bytes) => ({ prf: { eval: { first: concat(salt) } } })

async function answered(asked: Promise<Credential | null>): Promise<PublicKeyCredential> {
  const credential = await asked.catch(() => null)
  if (!credential) throw new NoPasskey('refused, or not there')
  return credential as PublicKeyCredential
}
