/** Follow the proven receipts of one contract from a cursor, and move to another node if one fails or lies. */

import { demand, fail } from '../core/bytes'
import { Unavailable } from '../core/errors'
import { checkReceipt } from '../core/verify'
import type { Executed } from '../core/wire/chain'
import { encodeFollowContract, encodeSubscribe } from '../core/wire/contract-requests'
import { type Cursor, type FeedReply, decodeFeedReply } from '../core/wire/contracts'
import type { Request } from './connection'
import { InvalidInput } from './errors'
import { Failures, type Nodes, type Route } from './nodes'
import type { State } from './state'
import { sleep } from './waiting'

/** The first protocol version in which a subscription can name its contract. */
const FOLLOW_CONTRACT_FROM = 4
const [PAUSE_MS_FIRST, PAUSE_MS_MAX] = [100, 5_000]
/** How long to wait for a new height before trying the next node, which may be further ahead. */
const STALE_MS = 300_000

export const formatCursor = ({ height, index }: Cursor): string => `${height}:${index}`

/** Parse `HEIGHT:INDEX`. Throws InvalidInput. */
export function parseCursor(text: string): Cursor {
  const [, height, index] = /^([0-9]{1,15}):([0-9]{1,15})$/.exec(text) ?? []
  if (!height) throw new InvalidInput('a cursor is HEIGHT:INDEX: "1:0", a call\'s `cursor` or an event\'s `next`')
  return { height: Number(height), index: Number(index) }
}

const isBefore = (a: Cursor, b: Cursor): boolean => a.height < b.height || (a.height === b.height && a.index < b.index)

export class Feed {
  constructor(
    private readonly nodes: Nodes,
    private readonly state: State,
    private readonly contract: string,
    private place: Cursor,
  ) {}

  /** Yield receipts until the signal is aborted. Throws Rejected if f + 1 nodes refuse the subscription. */
  async *receipts(signal: AbortSignal, onRetry?: (error: Error) => void): AsyncGenerator<Executed, never> {
    let [failures, pauseMs] = [new Failures(this.nodes), PAUSE_MS_FIRST]
    for (;;) {
      for (const route of this.nodes.inTurn()) {
        const before = this.place
        try {
          yield* this.follow(route, signal)
        } catch (error) {
          if (isBefore(before, this.place)) [failures, pauseMs] = [new Failures(this.nodes), PAUSE_MS_FIRST]
          failures.add(route, error)
          onRetry?.(error as Error)
        }
        await sleep(pauseMs, signal)
        pauseMs = Math.min(2 * pauseMs, PAUSE_MS_MAX)
      }
    }
  }

  private async *follow(route: Route, signal: AbortSignal): AsyncGenerator<Executed, void> {
    const connection = await this.nodes.connect(route, signal)
    const close = () => connection.close()
    signal.addEventListener('abort', close) // The reader may never ask for another event.
    try {
      let grownMs = performance.now()
      for await (const reply of connection.subscribe(this.request(), decodeFeedReply, signal)) {
        yield* await this.nodes.verified(connection, signal, () => this.check(reply))
        if (reply.next.height > this.place.height) grownMs = performance.now()
        this.place = reply.next
        if (performance.now() - grownMs > STALE_MS) throw new Unavailable('the node has had no new block for a while')
      }
    } finally {
      signal.removeEventListener('abort', close)
      close()
    }
  }

  private request(): Request {
    const fields = { start: [this.place.height, this.place.index], topics: ['contract'] as const, pid: null }
    if (this.state.version < FOLLOW_CONTRACT_FROM) return (id) => encodeSubscribe({ id, ...fields })
    return (id) => encodeFollowContract({ id, ...fields, contract: this.contract })
  }

  /** Return a reply's receipts, if all are proven with their events and come in order. Throws ProofError. */
  private check({ items, anchor, next }: FeedReply): Executed[] {
    let place = this.place
    for (const { executed, proof } of items) {
      checkReceipt(this.nodes.founding, { executed, proof, anchor: anchor ?? fail('events without their proof') })
      demand(executed.events !== null, 'a receipt without its events')
      demand(!isBefore(executed.receipt, place), 'events that are repeated or out of order')
      place = { height: executed.receipt.height, index: executed.receipt.index + 1 }
    }
    demand(!isBefore(next, place), 'a feed that goes backwards')
    return items.map(({ executed }) => executed)
  }
}
