/** Getting a wallet back with nothing but its passkey. */

import { type Bytes, hex, random } from '../../core/bytes'
import { Explained, NoPasskey } from '../../core/errors'
import { type Member } from '../../core/founding'
import { type Wallet, personaAt } from '../../core/keyring'
import { type WalletCopy, fetchSealedCopy, mergeCopies, openCopy } from '../../core/wallet-copy'
import { openWallet } from '../../core/wallet-file'
import { deviceKey } from '../../device'
import { type Kept, keepAll, kept } from '../../keep'
import { type Ledger } from '../../ledger'
import { copyKeyOf, mayHavePasskey, passkeyEntries, pickPasskey } from '../../passkey'
import { shown } from '../../words'
import { consentWords } from '../consent-words'
import { keepKeys } from '../person.svelte'
import { registeredId } from '../replacing'
import { HOSPITAL, entriesOf } from './copying'

const told = consentWords.signin

export interface FetchedWallet {
  wallet: Wallet
  /** What the store held when the copy was made, with this device's keys. */
  entries: Partial<Kept>
  /** What the store needs besides, to go on with the same passkey. */
  withPasskey: Partial<Kept>
  passkeyId: Bytes
}

/** Ask with a throwaway key, so that a hospital without a copy learns nothing about who is asking. */
async function copyAt(ledger: Ledger, copyKey: Bytes, { organisation }: Member): Promise<WalletCopy | null> {
  if (!ledger.hasVault(organisation) || !(await ledger.recordSources(organisation)).vault) return null
  const nobody = personaAt(random(32), organisation)
  const sealed = await ledger.atVault(nobody, (vault) => fetchSealedCopy(vault, copyKey, organisation))
  return sealed && openCopy(copyKey, organisation, sealed)
}

/** Merge the copies of all vaults, so that one which withholds its copy or sends an old one does no harm. */
async function newestCopy(ledger: Ledger, copyKey: Bytes, members: readonly Member[]): Promise<WalletCopy> {
  const answers = await Promise.allSettled(members.map((member) => copyAt(ledger, copyKey, member)))
  const copies = answers.flatMap((one) => (one.status === 'fulfilled' && one.value ? [one.value] : []))
  if (copies.length) return mergeCopies(copies)
  const silent = members.filter((_, at) => answers[at]!.status === 'rejected')
  throw new Explained(silent.length ? told.unanswered(shown.list(silent.map((one) => one.name))) : told.noCopy)
}

/** Return a hospital at which the wallet's key is in use, if there is one. Throws if that cannot be told. */
async function hospitalInUse(ledger: Ledger, wallet: Wallet, hospitals: readonly Member[]): Promise<Member | null> {
  const failures: unknown[] = []
  for (const hospital of hospitals) {
    const persona = personaAt(wallet.secret, hospital.organisation)
    if (await registeredId(ledger, persona).catch((error) => void failures.push(error))) return hospital
  }
  if (failures.length) throw failures[0]
  return null
}

/** Let the visitor pick her passkey, and fetch and open its wallet. Throws Explained if that is missing or replaced. */
export async function fetchWallet(ledger: Ledger): Promise<FetchedWallet> {
  if (!(await mayHavePasskey())) throw new Explained(told.unable)
  const [passkey, passphrase] = await pickPasskey().catch(() => Promise.reject(new Explained(told.notPicked)))
  const members = await ledger.houses()
  const copy = await newestCopy(ledger, copyKeyOf(passphrase), members)
  const entries = entriesOf(copy)
  const wallet = await openWallet(entries.wallet!, passphrase)
  if (!wallet) throw new NoPasskey('it gave another secret')

  const hospitals = members.filter((one) => HOSPITAL + hex(one.organisation) in copy)
  const current = await hospitalInUse(ledger, wallet, hospitals)
  // While a replacement is unfinished, the new key may be in use nowhere yet.
  if (!current && !entries.replacing) throw new Explained(told.replaced)
  if (current) entries.house = hex(current.organisation)
  for (const { organisation } of hospitals) {
    entries[`key/${hex(organisation)}`] = await deviceKey(wallet.secret, organisation)
  }
  const withPasskey = { ...passkeyEntries(passkey, passphrase), copied: copy }
  return { wallet, entries, withPasskey, passkeyId: passkey.id }
}

/** Set this browser up as it was. No key is replaced, so her other devices keep working. */
export async function signIn(ledger: Ledger): Promise<void> {
  const { wallet, entries, withPasskey } = await fetchWallet(ledger)
  if (await kept('wallet')) return // Another tab was faster, and its keys may be in use.
  await keepAll({ ...entries, ...withPasskey })
  await keepKeys(ledger, wallet)
  void navigator.storage?.persist()
}
