/** Read the key from a wallet file or a key file, as the commands write them. */

import { type Bytes, unhex } from '../core/bytes'
import { unpack } from '../core/codec'
import { ProofError, WrongFile } from '../core/errors'
import type { Member } from '../core/founding'
import { type Signer, type Wallet, personaAt, signerOf } from '../core/keyring'
import { bytes32 } from '../core/decoding'
import { row } from '../core/rows'
import { openWallet, walletFrom } from '../core/wallet-file'
import { InvalidInput } from './errors'

/** Who signs: the owner of a wallet, the owner of a key file, or anything that makes Ed25519 signatures. */
export type Identity =
  | {
      /** The text of a wallet file. */
      wallet: string
      /** The organisation at which its owner is registered: a founder's name, or any member's id. */
      at: string
      passphrase?: string
    }
  | {
      /** The text of an unencrypted key file: 64 hexadecimal digits. */
      key: string
    }
  | { signer: Signer }

/** Throws InvalidInput, whose message never quotes a secret. */
export async function signerFor(identity: Identity, founders: readonly Member[]): Promise<Signer> {
  if (['wallet', 'key', 'signer'].filter((name) => name in identity).length !== 1) {
    throw new InvalidInput('pass exactly one of `wallet`, `key` and `signer`')
  }
  if ('signer' in identity) return identity.signer
  if ('wallet' in identity) {
    const organisation = organisationOf(identity.at, founders)
    return personaAt((await readWallet(String(identity.wallet).trim(), identity.passphrase)).secret, organisation)
  }
  const digits = String(identity.key).trim()
  if (!/^[0-9a-f]{64}$/i.test(digits)) throw new InvalidInput('`key` must be the 64 digits of an unencrypted key file')
  return signerOf(unhex(digits))
}

function organisationOf(at: string, founders: readonly Member[]): Bytes {
  const founder = founders.find(({ name }) => name === at)
  if (founder) return founder.organisation
  if (/^[0-9a-f]{32}$/i.test(at)) return unhex(at)
  throw new InvalidInput(`\`at\` must be a member's id, or one of: ${founders.map(({ name }) => name).join(', ')}`)
}

async function readWallet(text: string, passphrase: string | undefined): Promise<Wallet> {
  try {
    const wallet = text.startsWith('{') ? await unseal(text, passphrase) : walletFrom(row(unpack(unhex(text))))
    return { ...wallet, secret: bytes32(wallet.secret) }
  } catch (error) {
    if (error instanceof WrongFile) throw new InvalidInput(`cannot use this wallet: ${error.message}`)
    throw error instanceof ProofError ? new InvalidInput('`wallet` must be the text of a wallet file') : error
  }
}

async function unseal(text: string, passphrase: string | undefined): Promise<Wallet> {
  if (!passphrase) throw new InvalidInput('this wallet is encrypted; pass its `passphrase`')
  const wallet = await openWallet(text, passphrase)
  if (wallet) return wallet
  throw new InvalidInput('the passphrase does not open this wallet')
}
