/** Making sure that a patient with new keys can get them back. */

import { type Wallet } from '../../core/keyring'
import { sealWallet } from '../../core/wallet-file'
import { type Kept, forget, keepAll, kept } from '../../keep'
import { makePasskey, passkeyEntries } from '../../passkey'
import { type Patient } from '../patient.svelte'
import { Person } from '../person.svelte'
import { updateCopy } from './copying'

/** Return whether a vault now has the wallet's copy. Her other hospitals are tried only if this one fails. */
export async function storeFirstCopy(patient: Patient): Promise<boolean> {
  const isStored = (one: Patient, all: readonly Patient[]) => updateCopy(one, all).catch(() => false)
  if (!(await kept('copyKey'))) return false
  const person = new Person(patient)
  const searching = person.findHospitals()
  if (await isStored(patient, person.patients)) return true
  await searching
  const others = person.patients.filter((one) => one !== patient)
  return (await Promise.all(others.map((one) => isStored(one, person.patients)))).includes(true)
}

/** Call this while `wayBackDue` is set. It clears that if her passkey, the desk or guardians can get her back in. */
export async function mustChooseWayBack(patient: Patient): Promise<boolean> {
  const { deskRecovery, guardianship } = patient.view
  if ((await storeFirstCopy(patient)) || deskRecovery?.isAllowed || guardianship) await forget('wayBackDue')
  // Locking out a lost phone is more urgent, and its warning is on the first screen.
  return Boolean(await kept('wayBackDue')) && !(await kept('replacing'))
}

/** Seal the wallet to a new passkey, in one transaction with `alongside`. Return its passphrase. Throws NoPasskey. */
export async function replacePasskey(wallet: Wallet, alongside: Partial<Kept> = {}): Promise<string> {
  const [passkey, passphrase] = await makePasskey()
  await keepAll({
    ...alongside,
    ...passkeyEntries(passkey, passphrase),
    wallet: await sealWallet(wallet, passphrase, 'passkey'),
    oldPasskey: (await kept('passkey'))?.id,
    passkeyDeclined: undefined,
  })
  return passphrase
}
