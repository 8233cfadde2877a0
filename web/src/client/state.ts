/**
 * Read proven state that is not outdated (p2pledger/client/fresh.py).
 *
 * A proof shows a checkpoint. It is accepted only if it provably covers every height that this client has seen, so a
 * program always reads its own calls. That it also covers the calls of others rests on the node's word about its tip.
 */

import { type Bytes, demand, equal } from '../core/bytes'
import { Unavailable } from '../core/errors'
import { checkValuesReply } from '../core/verify'
import { decodeValuesReply } from '../core/wire/chain'
import { encodeGetCurrent, encodeGetStatus, encodeGetValues } from '../core/wire/contract-requests'
import { decodeCurrentReply, decodeStatusReply } from '../core/wire/contracts'
import type { Connection } from './connection'
import type { Nodes } from './nodes'
import { sleep } from './waiting'

/** How long a node gets to make a checkpoint. An idle chain makes one on request, and a busy one every few seconds. */
const CHECKPOINT_MS = 10_000
const [POLL_MS_FIRST, POLL_MS_MAX] = [50, 500]

interface Proof {
  /** The checkpoint's height. */
  height: number
  /** No transaction has come between the checkpoint and this height. */
  covers: number
  values: (Bytes | null)[]
}

export class State {
  /** The newest protocol version that a proof has shown. */
  version = 0
  private seen = 0

  constructor(private readonly nodes: Nodes) {}

  /** Note a height that is proven to exist, so that later reads are at least as new. */
  note(height: number): void {
    this.seen = Math.max(this.seen, height)
  }

  /** Return a key's value, or null if it is proven to be absent. Throws like `Nodes.ask`. */
  value(key: Bytes, signal: AbortSignal): Promise<Bytes | null> {
    return this.nodes.ask(signal, async (connection) => {
      const { value: current } = await connection.ask((id) => encodeGetCurrent({ id, key }), decodeCurrentReply, signal)
      let tip: number | undefined
      const { values } = await this.waitFor(connection, [key], signal, async ({ covers, values: [value] }) => {
        const isCurrent = value && current ? equal(value, current) : value === current
        return isCurrent || covers >= (tip ??= await this.tip(connection, signal))
      })
      return values[0] ?? null
    })
  }

  /** Wait until a node has a checkpoint that covers `height` and all that this client has seen. Return its height. */
  async checkpoint(connection: Connection, height: number, signal: AbortSignal): Promise<number> {
    return (await this.waitFor(connection, [], signal, async ({ covers }) => covers >= height)).height
  }

  /** Return the height that a node says it has executed. */
  async tip(connection: Connection, signal: AbortSignal): Promise<number> {
    return (await connection.ask((id) => encodeGetStatus({ id }), decodeStatusReply, signal)).executed
  }

  private async waitFor(
    connection: Connection,
    keys: Bytes[],
    signal: AbortSignal,
    isNewEnough: (proof: Proof) => Promise<boolean>,
  ): Promise<Proof> {
    const [seen, deadline] = [this.seen, performance.now() + CHECKPOINT_MS]
    for (let pauseMs = POLL_MS_FIRST; ; pauseMs = Math.min(2 * pauseMs, POLL_MS_MAX)) {
      const proof = await this.prove(connection, keys, signal)
      this.note(proof.height)
      if (proof.covers >= seen && (await isNewEnough(proof))) return proof
      if (performance.now() > deadline) {
        throw new Unavailable(`the newest proof is of height ${proof.height}, but the chain has changed since`)
      }
      await sleep(pauseMs, signal)
    }
  }

  private async prove(connection: Connection, keys: Bytes[], signal: AbortSignal): Promise<Proof> {
    const reply = await connection.ask((id) => encodeGetValues({ id, keys }), decodeValuesReply, signal)
    const quiet = await this.nodes.verified(connection, signal, () => checkValuesReply(this.nodes.founding, reply))
    const { height, values } = reply
    const isAsked = values.length === keys.length && values.every(({ key }, at) => equal(key, keys[at]!))
    demand(isAsked, 'the values of other keys')
    this.version = Math.max(this.version, reply.anchor.headers.at(-1)!.version)
    return { height, covers: quiet.height, values: values.map(({ value }) => value) }
  }
}
