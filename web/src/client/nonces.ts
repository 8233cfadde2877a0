/**
 * Choose nonces for one key, which other programs may be using too.
 *
 * The chain accepts each nonce once, in any order, within 1,024 of the highest one. Losing a nonce to another
 * transaction can be proven, and the call is then signed again. Falling out of the window cannot be proven. So nonces
 * are taken just above the highest one, and spread out only as far as collisions make necessary. Nothing here has to be
 * true for safety: a wrong nonce only makes a call fail.
 */

import { decodeAccountReply } from '../core/wire/chain'
import { encodeGetAccount } from '../core/wire/contract-requests'
import { Failures, type Nodes } from './nodes'
import { abortable } from './waiting'

const SPREAD_MAX = 128
/** With doubling after a collision, this settles where one call in 25 collides. */
const SPREAD_DECAY = 0.97
/** A node that reports a nonce this far from the last one is not believed by itself. */
const JUMP_MAX = 256

export class Nonces {
  /** One more than the highest nonce that is proven to be used. */
  private floor = 1
  private reported: number | undefined
  private spread = 1
  private asking: Promise<number> | undefined
  /** The nonces of this client's open calls, each with the local time at which it expires. */
  private readonly taken = new Map<number, number>()

  constructor(private readonly nodes: Nodes) {}

  /** Return a nonce that no other call of this client gets for `forMs`, unless it is released. */
  async take(forMs: number, signal: AbortSignal): Promise<number> {
    this.asking ??= this.askNodes().finally(() => (this.asking = undefined))
    const first = Math.max(await abortable(this.asking, signal), this.floor)
    for (const [nonce, untilMs] of this.taken) if (nonce < this.floor || untilMs < Date.now()) this.taken.delete(nonce)
    let nonce = first + Math.floor(Math.random() * Math.floor(this.spread))
    while (this.taken.has(nonce)) nonce++
    this.taken.set(nonce, Date.now() + forMs)
    return nonce
  }

  /** Note that one of this client's calls has used its nonce. */
  used(nonce: number): void {
    this.floor = Math.max(this.floor, nonce + 1)
    this.spread = Math.max(1, this.spread * SPREAD_DECAY)
  }

  /** Note that another transaction has used a nonce. */
  collided(nonce: number): void {
    this.floor = Math.max(this.floor, nonce + 1)
    this.spread = Math.min(SPREAD_MAX, this.spread * 2)
  }

  /** Give up a nonce whose call has no result. If a later call takes it, at most one of the two runs. */
  release(nonce: number): void {
    this.taken.delete(nonce)
    this.reported = undefined
  }

  /** Return the next nonce according to one node if that is plausible, or else according to f + 1 nodes. */
  private async askNodes(): Promise<number> {
    const { nodes } = this
    const [signal, failures, answers] = [nodes.signal(), new Failures(nodes), new Map<string, number>()]
    for (const route of nodes.inTurn()) {
      try {
        const { nextNonce } = await nodes.at(route, signal, (connection) =>
          connection.ask((id) => encodeGetAccount({ id }), decodeAccountReply, signal),
        )
        const isNear = (other: number | undefined) => other !== undefined && Math.abs(other - nextNonce) <= JUMP_MAX
        const agreeing = [...answers.set(route.node, nextNonce).values()].filter(isNear)
        if (isNear(this.reported) || agreeing.length >= nodes.enough) return (this.reported = nextNonce)
      } catch (error) {
        failures.add(route, error)
        nodes.passOver(route)
      }
    }
    if (!answers.size) throw failures.worst
    return Math.min(...answers.values())
  }
}
