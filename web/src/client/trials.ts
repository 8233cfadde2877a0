/** Keeps a contract's ordinary refusals from using up a key's limit of refusals, like p2pledger/client/call_trials.py. */

import type { Value } from '../core/codec'
import { decodeAccountReply } from '../core/wire/chain'
import { encodeGetAccount, encodeGetCurrent, encodeTryCall } from '../core/wire/contract-requests'
import { type TrialReply, decodeCurrentReply, decodeTrialReply } from '../core/wire/contracts'
import type { Connection } from './connection'
import { Code, Rejected, isNodeFault } from './errors'
import type { Nodes } from './nodes'
import { Semaphore } from './waiting'

/** The prefix of the state key that counts a key's refusals. */
const REFUSALS = 0x45
const TURNED_AWAY: readonly number[] = [Code.E_QUOTA, Code.E_SUSPENDED]

export class Trials {
  private readonly inFlight = new Semaphore(1)
  /** How many of the calls in flight have finished their trials. */
  private pastTrial = 0
  private readonly capable = new WeakSet<Connection>()
  private height = 0
  private isOrganisation = false

  constructor(private readonly nodes: Nodes) {}

  /** Make later trials see the effects of this block. */
  noteReceipt(height: number): void {
    this.height = Math.max(this.height, height)
  }

  /**
   * Wait for a call's turn. Pass `decide` 0 if the call is to be sent, or else the code with which it would be refused.
   * Throws Rejected if the nodes would not admit it.
   */
  async turn<T>(call: Value, signal: AbortSignal, timeoutMs: number, decide: (code: number) => Promise<T>): Promise<T> {
    for (;;) {
      const decided = await this.inFlight.run(signal, async () => {
        const code = await this.attemptInTime(call, signal, timeoutMs)
        // The place was granted by an earlier reply, perhaps before the key's other connections began to call.
        if (code === 0 && this.pastTrial >= this.inFlight.limit) return undefined
        this.pastTrial++
        try {
          return { result: await decide(code) }
        } finally {
          this.pastTrial--
        }
      })
      if (decided) return decided.result
    }
  }

  private attemptInTime(call: Value, signal: AbortSignal, timeoutMs: number): Promise<number> {
    const late = AbortSignal.timeout(Math.ceil(timeoutMs / 2))
    return this.attempt(call, this.nodes.signal(signal, late)).catch((error: unknown) => {
      if (!late.aborted) throw error
      return 0
    })
  }

  /** Return the refusal on which f + 1 nodes agree, or all that answer. One node's 0 is enough to send. */
  private async attempt(call: Value, signal: AbortSignal): Promise<number> {
    if (this.isOrganisation) return 0
    const { nodes } = this
    const refusing = new Set<string>()
    let refusal: TrialReply | Rejected | undefined
    for (const route of nodes.inTurn()) {
      const reply = await nodes
        .at(route, signal, (connection) => this.ask(connection, call, signal))
        .catch((error: unknown) => {
          if (!isNodeFault(error)) throw error
          return error instanceof Rejected && TURNED_AWAY.includes(error.code) ? error : undefined
        })
      if (reply === undefined || (reply === null && refusal)) continue
      if (!(reply instanceof Rejected)) this.inFlight.resize(Math.max(1, reply?.atOnce ?? Infinity))
      if (!reply?.code || (refusal && refusal.code !== reply.code)) return 0
      refusal = reply
      if (refusing.add(route.node).size >= nodes.enough) break
    }
    if (refusal instanceof Rejected) throw refusal
    return refusal?.code ?? 0
  }

  /** Return a node's reply, or null if it is too old to ask or this key has no limit. */
  private async ask(connection: Connection, call: Value, signal: AbortSignal): Promise<TrialReply | null> {
    if (!this.capable.has(connection)) {
      const { role } = await connection.ask((id) => encodeGetAccount({ id }), decodeAccountReply, signal)
      this.isOrganisation = role === 'organisation'
      if (this.isOrganisation) return null
      const key = Uint8Array.of(REFUSALS, ...this.nodes.signer.account)
      try {
        await connection.ask((id) => encodeGetCurrent({ id, key }), decodeCurrentReply, signal)
      } catch (error) {
        if (error instanceof Rejected) return null
        throw error
      }
      this.capable.add(connection)
    }
    return connection.ask((id) => encodeTryCall({ id, call, atLeast: this.height }), decodeTrialReply, signal)
  }
}
