/**
 * The hospital's vault keeps the patient's decryption keys for that hospital, so that her records still open after a
 * lost phone (p2pledger/custodian/service/spare_keys.py).
 */

import { type Bytes, hex, unhex } from '../core/bytes'
import { pack, unpack } from '../core/codec'
import { type Member } from '../core/founding'
import { type Wallet, boxSecrets } from '../core/keyring'
import { boxOpener } from '../core/opening'
import { bytes, row } from '../core/rows'
import { sealTo } from '../core/sealing'
import { forget, keep, kept } from '../keep'
import { type Patient } from './patient.svelte'

const EXCHANGE = [182, 182] as const

/** Encrypt the keys to the hospital while the wallet is open. `depositSpareKeys` sends them, and needs no unlock. */
export const prepareSpareKeys = (wallet: Wallet, { organisation, box }: Member) => keep(`spare/${hex(organisation)}`, sealTo(box, pack(boxSecrets(wallet, organisation))))

/** Return the vault's encrypted reply. Return null if nothing was deposited; the next visit then tries again. */
export async function depositSpareKeys({ ledger, persona }: Patient): Promise<Bytes | null> {
  const place = `spare/${hex(persona.organisation)}` as const
  const sealed = await kept(place)
  const reply = sealed && (await ledger.atVault(persona, (vault) => vault.askVault(EXCHANGE, persona.did, sealed)).catch(() => null))
  if (!reply) return null
  await forget(place)
  return bytes(reply[0])
}

/** Return the wallet's box secrets and those of lost phones. The caller reports records that none of them opens. */
export async function allBoxSecrets(patient: Patient, wallet: Wallet): Promise<Bytes[]> {
  const own = boxSecrets(wallet, patient.persona.organisation)
  await prepareSpareKeys(wallet, patient.house)
  const sealed = await depositSpareKeys(patient)
  const opened = sealed && boxOpener(own[0]!)(sealed)
  return [...new Set([...own, ...(opened ? row(unpack(opened)).map(bytes) : [])].map(hex))].map(unhex)
}
