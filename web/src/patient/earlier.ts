/** After a recovery the validators' shares open the box keys of the lost wallet (p2pledger/wallet/recoveries.py). */

import { type Bytes, compare, equal, u64 } from '../core/bytes'
import { unpack } from '../core/codec'
import { sha256 } from '../core/crypto'
import { Refused, Unavailable } from '../core/errors'
import { recoveryId, recoveryLabel } from '../core/guardians'
import { type Persona, type Wallet, boxSecrets } from '../core/keyring'
import { decrypt, openCapsule, readJointKey } from '../core/opening'
import { type Escrow } from '../core/papers'
import { bytes, row } from '../core/rows'
import { decodeSharesReply } from '../core/wire/recovery'
import { type Ledger } from '../ledger'

/** The wallet that opens old records, too. The server must reach as many validators as the joint key needs. */
export async function withEarlierKeys(ledger: Ledger, patient: Persona, wallet: Wallet, { key_epoch, capsule, sealed }: Escrow): Promise<Wallet> {
  const [active] = await ledger.ask(patient, (session) => ledger.rows(session, 'jointKey', [u64(key_epoch)]))
  const joint = readJointKey(active)
  const recovery = recoveryId(patient.did, patient.account)
  const shares = new Map<number, Bytes>()
  const failures = await ledger.askEach(patient, async (session) => {
    const { index, shareEpoch, shares: released } = await session.ask('shares', decodeSharesReply, [2, recovery, [[capsule, key_epoch]]])
    if (shareEpoch === joint.shareEpoch) shares.set(index, bytes(released[0]))
  })
  if (shares.size < joint.commitments.length) throw failures.find((one) => one instanceof Refused) ?? new Unavailable('too few validators')
  const [reader] = boxSecrets(wallet, patient.organisation)
  const { contentKey } = openCapsule(joint, capsule, recoveryLabel(ledger.chain, patient, key_epoch), [recovery, patient.box], reader!, shares)
  const boxes = row(unpack(decrypt(contentKey, sealed.subarray(0, 24), sealed.subarray(24), sha256(capsule)))).map(bytes)
  const elsewhere = wallet.recovered.filter(([at]) => !equal(at, patient.organisation))
  return { ...wallet, recovered: [...elsewhere, [patient.organisation, boxes] as const].sort((a, b) => compare(a[0], b[0])) }
}
