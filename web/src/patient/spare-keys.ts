/**
 * The hospital's vault keeps the patient's decryption keys for that hospital, so that her records still open after a
 * lost phone (p2pledger/custodian/wallet_recovery/spare_keys.py).
 */

import { type Bytes, hex } from '../core/bytes'
import { pack } from '../core/codec'
import { type Member } from '../core/founding'
import { type Wallet, boxSecrets } from '../core/keyring'
import { sealTo } from '../core/sealing'
import { askVault } from '../core/vault'
import { encodeExchangeSpareKeys } from '../core/wire/log-requests'
import { decodeSpareKeysReply } from '../core/wire/privacy'
import { forget, keep, kept } from '../keep'
import { type Patient } from './patient.svelte'

/** Encrypt the keys to the hospital while the wallet is open. `depositSpareKeys` sends them, and needs no unlock. */
export const prepareSpareKeys = (wallet: Wallet, { organisation, box }: Member) => keep(`spare/${hex(organisation)}`, sealTo(box, pack(boxSecrets(wallet, organisation))))

/** Return the vault's encrypted reply. Return null if nothing was deposited; the next visit then tries again. */
export async function depositSpareKeys({ ledger, persona }: Patient): Promise<Bytes | null> {
  const place = `spare/${hex(persona.organisation)}` as const
  const sealed = await kept(place)
  const reply = sealed && (await ledger.atVault(persona, (vault) => askVault(vault, encodeExchangeSpareKeys({ pid: persona.did, sealed }), decodeSpareKeysReply)).catch(() => null))
  if (!reply) return null
  await forget(place)
  return reply.sealed
}
