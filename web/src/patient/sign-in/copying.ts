/** Keeping the wallet's copies in the vaults up to date with this browser's store, and the store with them. */

import { type Bytes, equal, hex } from '../../core/bytes'
import { ProofError, TooMuch } from '../../core/errors'
import {
  type WalletCopy,
  fetchSealedCopy,
  fromJson,
  mergeCopies,
  openCopy,
  sealCopy,
  storeSealedCopy,
  toJson,
  withEntries,
} from '../../core/wallet-copy'
import { type Kept, ask, forget, kept } from '../../keep'
import { dropPasskey } from '../../passkey'
import { type Patient } from '../patient.svelte'

type Entries = Record<string, unknown>

/** What neither the chain nor the wallet's secret can give back. A name that ends in a slash stands for a group. */
const COPIED = [
  ...['wallet', 'backupDue', 'replacing', 'recoveryCode', 'escrow/'],
  ...['invitations', 'guarded', 'cards/', 'caredFor', 'carers', 'carerInvitations'],
  ...['given/', 'undelivered/', 'letter/', 'shelves/', 'visits/'],
]
/** A copy also has an entry for each of her hospitals. It is not in the store, and is never removed. */
export const HOSPITAL = 'hospital/'

const isCopied = (name: string) => COPIED.includes(name.replace(/\/.*/, '/'))

/** Return the entries of a copy as the store holds them. Removed ones are undefined. */
export function entriesOf(copy: WalletCopy): Partial<Kept> {
  const stored = Object.entries(copy).filter(([name]) => isCopied(name))
  const values = stored.map(([name, { json }]) => [name, json === null ? undefined : fromJson(json)])
  return Object.fromEntries(values)
}

/** Read the entries that concern the copy, and let `use` act on them within the same transaction. */
async function inStore<T>(mode: IDBTransactionMode, use: (entries: Entries, store: IDBObjectStore) => T): Promise<T> {
  let result: T
  await ask(mode, (store) => {
    const [names, entries] = [store.getAllKeys(), {} as Entries]
    names.onsuccess = () => {
      for (const name of names.result.map(String).filter((one) => isCopied(one) || /^cop(yKey|ied)$/.test(one))) {
        const request = store.get(name)
        request.onsuccess = () => (entries[name] = request.result)
      }
      store.count().onsuccess = () => (result = use(entries, store))
    }
    return names
  })
  return result!
}

/** Return a text that changes whenever the copies must. */
export const copiedContent = (): Promise<string> => inStore('readonly', ({ copied, ...entries }) => toJson(entries))

/** Merge a vault's copy with the store, both ways. Return null if the passkey has been replaced meanwhile. */
function absorb(copyKey: Bytes, stored: WalletCopy, hospitals: readonly Patient[]): Promise<WalletCopy | null> {
  return inStore('readwrite', (entries, store) => {
    if (!entries.copyKey || !equal(entries.copyKey as Bytes, copyKey)) return null
    const known = (entries.copied ?? {}) as WalletCopy
    const names = [...Object.keys(known), ...Object.keys(entries)].filter(isCopied)
    const present = Object.fromEntries([
      ...names.map((name) => [name, entries[name] === undefined ? null : toJson(entries[name])]),
      ...hospitals.map((one) => [HOSPITAL + hex(one.persona.organisation), 'true']),
    ])
    const own = withEntries(known, present, Date.now())
    const merged = mergeCopies([own, stored])
    const newer = Object.entries(merged).filter(([name, { json }]) => json !== (own[name]?.json ?? null))
    for (const [name, value] of Object.entries(entriesOf(Object.fromEntries(newer)))) {
      if (value === undefined) store.delete(name)
      else store.put(value, name)
    }
    store.put(merged, 'copied')
    return merged
  })
}

/** A copy that does not open is of no use to anybody, so it is overwritten. */
function openOrDiscard(copyKey: Bytes, organisation: Bytes, sealed: Bytes | null): WalletCopy {
  try {
    return sealed ? openCopy(copyKey, organisation, sealed) : {}
  } catch (error) {
    if (error instanceof ProofError) return {}
    throw error
  }
}

/** If a copy is too large, leave out the cards of her permissions: the vaults have those, and whom they name. */
function sealFitting(copyKey: Bytes, organisation: Bytes, copy: WalletCopy): Bytes {
  try {
    return sealCopy(copyKey, organisation, copy)
  } catch (error) {
    if (!(error instanceof TooMuch)) throw error
    const rest = Object.entries(copy).filter(([name]) => !name.startsWith('given/'))
    return sealCopy(copyKey, organisation, Object.fromEntries(rest))
  }
}

/**
 * Bring the copy at one of her hospitals up to date. Return false if there is nothing to do: the wallet has no passkey
 * that can sign in, or the hospital has no vault. Throws if the vault does not take the copy.
 */
export async function updateCopy(patient: Patient, hospitals: readonly Patient[]): Promise<boolean> {
  const { ledger, persona } = patient
  const copyKey = await kept('copyKey')
  if (!copyKey || !(await ledger.recordSources(persona.organisation)).vault) return false
  const isStored = await ledger.atVault(persona, async (vault) => {
    const sealed = await fetchSealedCopy(vault, copyKey, persona.organisation)
    const stored = openOrDiscard(copyKey, persona.organisation, sealed)
    const merged = await absorb(copyKey, stored, hospitals)
    if (merged && JSON.stringify(merged) !== JSON.stringify(stored)) {
      await storeSealedCopy(vault, copyKey, persona, sealFitting(copyKey, persona.organisation, merged))
    }
    return merged !== null
  })
  const replaced = isStored && (await kept('oldPasskey'))
  if (replaced) await forget('oldPasskey').then(() => dropPasskey(replaced))
  return isStored
}
