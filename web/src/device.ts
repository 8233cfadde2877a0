/** Keys in daily use: the browser signs with them, and no script can read them again. */

import { type Bytes, concat, hex, unhex } from './core/bytes'
import { type Persona, personaAt, seedOf } from './core/keyring'
import { keep, kept } from './keep'

export interface DeviceKey extends Omit<Persona, 'sign'> { signing: CryptoKey }

/** Ed25519 in PKCS #8 (RFC 8410), as browsers take a seed in. */
const PKCS8 = '302e020100300506032b657004220420'

export async function deviceKey(secret: Bytes, organisation: Bytes): Promise<DeviceKey> {
  const { did, account, box } = personaAt(secret, organisation)
  const signing = await crypto.subtle.importKey('pkcs8', concat(unhex(PKCS8), seedOf(secret, organisation, 'sign')), 'Ed25519', false, ['sign'])
  return { organisation, did, account, box, signing }
}

export const personaOf = ({ signing, ...open }: DeviceKey): Persona => ({
  ...open,
  sign: async (message) => new Uint8Array(await crypto.subtle.sign('Ed25519', signing, concat(message))),
})

export const keepKey = async (secret: Bytes, organisation: Bytes) => keep(`key/${hex(organisation)}`, await deviceKey(secret, organisation))

/** Who the patient is at an organisation; null where this browser has no key for it. */
export async function keptPersona(organisation: Bytes): Promise<Persona | null> {
  const key = await kept(`key/${hex(organisation)}`)
  return key ? personaOf(key) : null
}
