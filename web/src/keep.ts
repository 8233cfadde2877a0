/** What stays in this browser. Ids in keys are hexadecimal. */

import type { Charter, Member } from './core/founding'
import type { Card } from './core/guardians'
import type { NewKeys } from './core/links'
import type { Escrow } from './core/papers'
import type { WalletCopy } from './core/wallet-copy'
import type { DeviceKey } from './device'
import type { Passkey } from './passkey'
import type { CaredFor } from './patient/carers/appointments'
import type { CarerInvitation } from './patient/carers/appointing'
import type { Shelves } from './patient/chart'
import type { UsableRecovery } from './patient/claiming'
import type { VisitDays } from './patient/consent-names.svelte'
import type { Undelivered } from './patient/delivery'
import type { Invitations } from './patient/naming'
import type { Given, View } from './patient/view'
import type { Recovering } from './patient/recovering'

export interface Kept {
  /** The ledger that this browser met first. */
  ledger: { chain: string; genesis: string; sender?: string; nodes: string[]; vaults?: string[]; gateways?: string[]; servers?: Record<string, string> }
  charters: Charter[]
  /** The wallet's file, sealed by the password or by what the passkey gives. */
  wallet: string
  passkey: Passkey
  /** Set if the passkey can sign in. It names and encrypts the wallet's copies in the vaults, and cannot open the wallet. */
  copyKey: Uint8Array
  /** What this device last knew those copies to hold. */
  copied: WalletCopy
  /** The id of a replaced passkey, until a copy for the new one is stored. */
  oldPasskey: Uint8Array
  /** She has chosen a password, so she is not reminded of passkeys. */
  passkeyDeclined: true
  /** Set from the making of new keys until the patient has a way to get them back. */
  wayBackDue: true
  house: string
  /** Set until the patient has shown that she has the wallet's words on paper. */
  backupDue: true
  invitations: Invitations
  /** A recovery through guardians: this phone's keys, and the answers so far. */
  offered: NewKeys
  recovering: Recovering
  recoveryCode: UsableRecovery
  /** The members at which the wallet's previous key may still work. */
  replacing: readonly Member[]
  /** The names of the hospitals at which a lost key was replaced, until the patient has read that. */
  replaced: string[]
  /** Cards of people whom the owner helps. */
  guarded: { name: string; card: Card }[]
  /** The people for whom the owner acts, the names of those who act for her by their ids, and her open invitations. */
  caredFor: CaredFor[]
  carers: Record<string, string>
  carerInvitations: CarerInvitation[]
  officer: DeviceKey
  [house: `key/${string}`]: DeviceKey
  /** Members that said that they do not know this person. They are asked again after the next unlock. */
  [member: `unregistered/${string}`]: true
  [account: `view/${string}`]: View
  [erasure: `letter/${string}`]: Uint8Array
  /** The box keys of a lost wallet, until they are fetched. */
  [account: `escrow/${string}`]: Escrow
  [account: `shelves/${string}`]: Shelves
  /** Of the visits that the patient has hidden. */
  [account: `visits/${string}`]: VisitDays
  /** The blocks at other hospitals that she does not want at this one. */
  [account: `declinedBlocks/${string}`]: string[]
  [account: `given/${string}`]: Record<string, Given>
  [pid: `undelivered/${string}`]: Record<string, Undelivered>
  /** Box secrets that are encrypted to a hospital, until its vault has them. */
  [hospital: `spare/${string}`]: Uint8Array
  [account: `cards/${string}`]: { name: string; card: Card; terms: Uint8Array }[]
}

const STORE = 'kept'
let opening: Promise<IDBDatabase> | undefined

/** Done when the transaction is on disk. The window's event `kept` follows each write. */
export async function ask<T>(mode: IDBTransactionMode, what: (store: IDBObjectStore) => IDBRequest<T>): Promise<T> {
  const database = await (opening ??= new Promise((done, broken) => {
    const request = indexedDB.open('p2pledger', 1)
    request.onupgradeneeded = () => request.result.createObjectStore(STORE)
    request.onsuccess = () => done(request.result)
    request.onerror = () => broken(request.error)
  }))
  return new Promise((done, broken) => {
    const transaction = database.transaction(STORE, mode, { durability: 'strict' })
    const request = what(transaction.objectStore(STORE))
    transaction.oncomplete = () => {
      done(request.result)
      if (mode === 'readwrite') dispatchEvent(new Event('kept'))
    }
    transaction.onabort = () => broken(transaction.error)
  })
}

export const kept = <K extends keyof Kept>(key: K): Promise<Kept[K] | undefined> => ask('readonly', (store) => store.get(key))
export const keep = <K extends keyof Kept>(key: K, value: Kept[K]): Promise<Kept[K]> => ask('readwrite', (store) => store.put(value, key)).then(() => value)
/** Change several entries, all or none. An entry that is undefined is removed. */
export const keepAll = (entries: Partial<Kept>): Promise<unknown> =>
  ask('readwrite', (store) => {
    for (const [key, value] of Object.entries(entries)) void (value === undefined ? store.delete(key) : store.put(value, key))
    return store.count()
  })
export const forget = (key: keyof Kept): Promise<undefined> => ask('readwrite', (store) => store.delete(key))
export const forgetAll = (): Promise<undefined> => ask('readwrite', (store) => store.clear())
