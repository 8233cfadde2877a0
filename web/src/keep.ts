/** What stays in this browser. Ids in keys are hexadecimal. */

import type { Charter } from './core/founding'
import type { Accepted, Card } from './core/guardians'
import type { Escrow } from './core/papers'
import type { DeviceKey } from './device'
import type { Passkey } from './passkey'
import type { Shelves } from './patient/chart'
import type { Given, View } from './patient/view'
import type { Recovering } from './patient/recovering'

export interface Kept {
  /** The ledger that this browser met first. */
  ledger: { chain: string; genesis: string; sender?: string; nodes: string[]; vaults?: string[]; gateways?: string[]; servers?: Record<string, string> }
  charters: Charter[]
  /** The wallet's file, sealed by the password or by what the passkey gives. */
  wallet: string
  passkey: Passkey
  house: string
  recovering: Recovering
  /** Cards of people whom the owner helps. */
  guarded: { name: string; card: Card }[]
  officer: DeviceKey
  [house: `key/${string}`]: DeviceKey
  /** Members that said that they do not know this person. They are asked again after the next unlock. */
  [member: `unregistered/${string}`]: true
  [account: `view/${string}`]: View
  [erasure: `letter/${string}`]: Uint8Array
  /** The box keys of a lost wallet, until they are fetched. */
  [account: `escrow/${string}`]: Escrow
  [account: `shelves/${string}`]: Shelves
  [account: `given/${string}`]: Record<string, Given>
  [account: `accepted/${string}`]: { name: string; place: Accepted; elsewhere?: Accepted[] }[]
  [account: `cards/${string}`]: { name: string; card: Card; terms: Uint8Array }[]
}

const STORE = 'kept'
let opening: Promise<IDBDatabase> | undefined

/** Done when the transaction is on disk. */
async function ask<T>(mode: IDBTransactionMode, what: (store: IDBObjectStore) => IDBRequest<T>): Promise<T> {
  const database = await (opening ??= new Promise((done, broken) => {
    const request = indexedDB.open('p2pledger', 1)
    request.onupgradeneeded = () => request.result.createObjectStore(STORE)
    request.onsuccess = () => done(request.result)
    request.onerror = () => broken(request.error)
  }))
  return new Promise((done, broken) => {
    const transaction = database.transaction(STORE, mode, { durability: 'strict' })
    const request = what(transaction.objectStore(STORE))
    transaction.oncomplete = () => done(request.result)
    transaction.onabort = () => broken(transaction.error)
  })
}

export const kept = <K extends keyof Kept>(key: K): Promise<Kept[K] | undefined> => ask('readonly', (store) => store.get(key))
export const keep = <K extends keyof Kept>(key: K, value: Kept[K]): Promise<Kept[K]> => ask('readwrite', (store) => store.put(value, key)).then(() => value)
export const forget = (key: keyof Kept): Promise<undefined> => ask('readwrite', (store) => store.delete(key))
export const forgetAll = (): Promise<undefined> => ask('readwrite', (store) => store.clear())
