/** Claiming a record that a hospital enrolled, with the code from its desk or letter. */

import { compare, equal, hex } from '../core/bytes'
import { type ClaimCode, type IssuedCode, claim, parseCode, readIssuedCode, wrap } from '../core/claim'
import { Code, Refused, unless } from '../core/errors'
import { type Wallet, personaAt, seedOf } from '../core/keyring'
import { bytes, maybe } from '../core/rows'
import { sealWallet } from '../core/wallet-file'
import { keepKey } from '../device'
import { forget, keep } from '../keep'
import { type Ledger } from '../ledger'
import { shown, words } from '../words'

const told = words.claim

export interface UsableCode { code: ClaimCode; issued: IssuedCode }

/** Returns what a typed code was issued for, or a sentence that says why it cannot be used. */
export async function lookUp(ledger: Ledger, typed: string): Promise<UsableCode | string> {
  const code = parseCode(typed)
  if (!code) return told.mistyped
  // Nodes of earlier releases refuse to look codes up, and their chains have none.
  const found = await ledger.ask(code.signer, (session) => ledger.rows(session, 'claimCode', [code.signer.account])).catch(unless(Code.role))
  if (!found?.[0]) return told.unknown
  const issued = readIssuedCode(found[0])
  if (issued.replacedMs !== null) return told.replaced(shown.moment(issued.replacedMs))
  return issued.usedMs === null && ledger.nowMs() >= issued.expiresMs ? told.expired : { code, issued }
}

/**
 * Claims the record and makes its hospital the one that this device shows. Returns a sentence if the claim is refused.
 * It can be repeated after an interruption: a code that this wallet has already used only completes the set-up.
 */
export async function claimRecord(ledger: Ledger, { code, issued }: UsableCode, wallet: Wallet, passphrase: string): Promise<string | null> {
  const { custodian, pid } = issued
  const persona = personaAt(wallet.secret, custodian)
  const ownId = () => ledger.ask(persona, async (session) => maybe(bytes, (await session.call('account'))[2]))
  const before = await ownId()
  if (!before || !equal(before, pid)) {
    if (issued.usedMs !== null) return told.used(shown.moment(issued.usedMs))
    try {
      const height = await ledger.submit(persona, claim(code, issued, seedOf(wallet.secret, custodian, 'box')), [code.signer])
      await ledger.ask(persona, (session) => ledger.provenWhen((values) => values.height >= height, () => ledger.proven(session, 'values', [])))
    } catch (error) {
      if (error instanceof Refused && error.code === Code.duplicate) return told.taken
      if (error instanceof Refused && error.code === Code.expired) return told.expired
      if (error instanceof Refused && error.code === Code.notOwner) return told.merged
      throw error
    }
  }
  await keep('wallet', await sealWallet(withRecord(wallet, custodian, before ?? pid, wrap(issued.wrappedBox, code.wrappingKey, pid)), passphrase))
  await keepKey(wallet.secret, custodian)
  await forget(`view/${hex(persona.account)}`)
  await keep('house', hex(custodian))
  return null
}

/** Returns the wallet with its id at the custodian, and with the secret that opens the records from before the claim. */
function withRecord(wallet: Wallet, custodian: Uint8Array, did: Uint8Array, secret: Uint8Array): Wallet {
  const put = <T>(pairs: readonly (readonly [Uint8Array, T])[], value: T) =>
    [...pairs.filter(([at]) => !equal(at, custodian)), [custodian, value] as const].sort((a, b) => compare(a[0], b[0]))
  const held = wallet.recovered.find(([at]) => equal(at, custodian))?.[1] ?? []
  return { ...wallet, ids: put(wallet.ids, did), recovered: put(wallet.recovered, [...held.filter((one) => !equal(one, secret)), secret]) }
}
