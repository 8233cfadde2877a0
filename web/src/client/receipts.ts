/**
 * Find out what became of a transaction, and believe only proofs (p2pledger/client/nonce_proofs.py).
 *
 * A receipt does not name its nonce. A portal could therefore pass our transaction on, show the true receipt of some
 * other transaction, and claim that this one had used our nonce. If we signed again, both calls would run. Asking more
 * nodes does not help, because the portal speaks for all of them. So the other transaction's body is required: it has
 * the sender and the nonce, and it hashes to the id in the proven receipt.
 */

import { type Bytes, demand, equal, fail } from '../core/bytes'
import { unpack } from '../core/codec'
import { sha256 } from '../core/crypto'
import { Unavailable } from '../core/errors'
import { checkReceipt } from '../core/verify'
import { type ChainReceipt, type Executed, decodeReceiptReply } from '../core/wire/chain'
import { encodeAwaitReceipt, encodeGetNonceUse } from '../core/wire/contract-requests'
import { decodeBody, decodeNonceUseReply } from '../core/wire/contracts'
import type { Connection } from './connection'
import { Busy, Code, codeName } from './errors'
import type { Nodes } from './nodes'

const NONCE_WINDOW = 1024
/** How long one node gets to prove a receipt. */
const RECEIPT_MS = 10_000
/** A transaction with one of these results has used no nonce, and may have another result at another height. */
const NOT_FINAL: readonly number[] = [Code.E_NONCE, Code.E_UNKNOWN_SENDER]

/** One of our transactions. */
export interface Attempt {
  readonly transaction: Bytes
  readonly nonce: number
}

export type Fate = Executed | 'superseded'

export class Receipts {
  /** A height at which our key is proven to have had an account. */
  private registered: number

  constructor(private readonly nodes: Nodes) {
    const isFounder = nodes.founding.founders.some(({ account }) => equal(account, nodes.signer.account))
    this.registered = isFounder ? 0 : Infinity
  }

  /** Return whether a node says that a nonce has a receipt. */
  async exists(connection: Connection, nonce: number, signal: AbortSignal): Promise<boolean> {
    try {
      await this.ask(connection, nonce, 0, signal)
      return true
    } catch (error) {
      if (error instanceof Busy) return false
      throw error
    }
  }

  /** Wait until a node proves a transaction's receipt, or that it never gets one. Throws like `Connection.ask`. */
  async fate(connection: Connection, attempt: Attempt, signal: AbortSignal): Promise<Fate> {
    const reply = await this.ask(connection, attempt.nonce, RECEIPT_MS, signal)
    const evidence = reply.evidence ?? fail('a receipt without its proof')
    await this.nodes.verified(connection, signal, () => checkReceipt(this.nodes.founding, evidence))
    const { receipt, events } = evidence.executed
    if (NOT_FINAL.includes(receipt.code)) throw new Unavailable(`a receipt says ${codeName(receipt.code)}`)
    if (!equal(receipt.transaction, attempt.transaction)) return this.checkRival(connection, attempt, receipt, signal)
    demand(events !== null || receipt.code !== 0, 'a receipt without its events')
    if (receipt.code === 0) this.registered = Math.min(this.registered, receipt.height)
    return evidence.executed
  }

  private ask(connection: Connection, nonce: number, timeoutMs: number, signal: AbortSignal) {
    const fields = { account: this.nodes.signer.account, nonce, proven: timeoutMs > 0, timeoutMs }
    return connection.ask((id) => encodeAwaitReceipt({ id, ...fields }), decodeReceiptReply, signal, timeoutMs)
  }

  private async checkRival(connection: Connection, { nonce }: Attempt, receipt: ChainReceipt, signal: AbortSignal) {
    const request = (id: number) => encodeGetNonceUse({ id, nonce, timeoutMs: 0 })
    const { body } = await connection.ask(request, decodeNonceUseReply, signal)
    if (body === null) throw new Unavailable(`the node lacks the transaction that has used nonce ${nonce}`)
    demand(equal(sha256(body), receipt.transaction), 'a transaction that does not belong to its receipt')
    const rival = decodeBody(unpack(body))
    demand(equal(rival.sender, this.nodes.signer.account) && rival.nonce === nonce, 'the receipt of another nonce')
    // A key's failed registration uses no nonce, so a failure counts only if the key must have had an account.
    const hadAccount = nonce > NONCE_WINDOW || receipt.height > this.registered
    if (receipt.code === 0 || receipt.code >= Code.E_CONTRACT || hadAccount) return 'superseded' as const
    throw new Unavailable(`it cannot be proven that nonce ${nonce} is used`)
  }
}
