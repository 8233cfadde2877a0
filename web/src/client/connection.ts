/** A session with one node that carries many requests at once, and subscriptions (p2pledger/client/connection.py). */

import { type Bytes, concat } from '../core/bytes'
import { type Value, pack, unpack } from '../core/codec'
import type { Decoder } from '../core/decoding'
import { Unavailable } from '../core/errors'
import type { Signer } from '../core/keyring'
import { type Row, number, row } from '../core/rows'
import { Session } from '../core/session'
import { decodeFailure } from '../core/wire/chain'
import { Busy, Code, Rejected } from './errors'
import { abortable, within } from './waiting'

const [MESSAGE, PING] = [1, 2]
const PING_MS = 30_000
const REPLY_MS = 20_000
/** Nodes send a subscriber something every 15 s. */
const SILENCE_MS = 60_000
/** A WebSocket cannot make its sender wait, so a subscription whose reader is this far behind is ended. */
const UNREAD_BYTES_MAX = 8 * 1024 * 1024
const PASSING: readonly number[] = [Code.E_INTERNAL, Code.E_UNAVAILABLE, Code.E_STALE]

/** Encodes a request, given its id. */
export type Request = (id: number) => Value
type Listener = (reply: Row | Error, bytes: number) => void

export class Connection {
  private ended: Error | undefined
  private lastId = 0
  private readonly listeners = new Map<number, Listener>()
  private readonly pings: ReturnType<typeof setInterval>

  private constructor(private readonly socket: WebSocket) {
    socket.onmessage = ({ data }) => this.receive(new Uint8Array(data instanceof ArrayBuffer ? data : []))
    socket.onclose = ({ code }) => this.close(new Unavailable(`the portal closed the connection with code ${code}`))
    this.pings = setInterval(() => socket.send(Uint8Array.of(PING)), PING_MS)
  }

  /** Connect and authenticate. Throws Unavailable or ProofError. */
  static async open(address: string, node: Bytes, chain: Bytes, signer: Signer, signal: AbortSignal) {
    return new Connection((await Session.open(address, node, chain, signer, signal)).socket)
  }

  get isOpen(): boolean {
    return this.ended === undefined
  }

  /** Send a request for which the node may wait `waitMs`. Throws Rejected, Unavailable or ProofError. */
  async ask<T>(request: Request, decode: Decoder<T>, signal: AbortSignal, waitMs = 0): Promise<T> {
    let id = 0
    const reply = new Promise<Row | Error>((resolve) => (id = this.send(request, resolve)))
    try {
      return decode(unlessFailure(await within(REPLY_MS + waitMs, abortable(reply, signal), noAnswer)))
    } finally {
      this.listeners.delete(id)
    }
  }

  /** Yield the replies to a subscription, until it throws like `ask`. Only closing the connection unsubscribes. */
  async *subscribe<T>(request: Request, decode: Decoder<T>, signal: AbortSignal): AsyncGenerator<T, never> {
    const unread: [Row | Error, number][] = []
    let [unreadBytes, wake] = [0, () => {}]
    this.send(request, (reply, bytes) => {
      unread.push([reply, bytes])
      unreadBytes += bytes
      if (unreadBytes > UNREAD_BYTES_MAX) this.close(new Unavailable('events came faster than they were read'))
      wake()
    })
    for (;;) {
      signal.throwIfAborted()
      if (!unread.length) await within(SILENCE_MS, abortable(new Promise<void>((go) => (wake = go)), signal), noAnswer)
      const [reply, bytes] = unread.shift()!
      unreadBytes -= bytes
      yield decode(unlessFailure(reply))
    }
  }

  /** Close the connection. The requests that are waiting fail with `reason`. */
  close(reason: Error = new Unavailable('the connection was closed')): void {
    if (this.ended) return
    this.ended = reason
    clearInterval(this.pings)
    this.socket.close()
    for (const listener of this.listeners.values()) listener(reason, 0)
  }

  private send(request: Request, listener: Listener): number {
    if (this.ended) throw this.ended
    const id = ++this.lastId
    this.socket.send(concat(Uint8Array.of(MESSAGE), pack(request(id))))
    this.listeners.set(id, listener)
    return id
  }

  private receive(frame: Bytes): void {
    if (this.ended || frame[0] !== MESSAGE) return
    try {
      const reply = row(unpack(frame.subarray(1)))
      const id = number(reply[1])
      if (id === 0) throw new Unavailable(`the node ended the session: ${decodeFailure(reply).detail}`)
      this.listeners.get(id)?.(reply, frame.length)
    } catch (error) {
      this.close(error as Error)
    }
  }
}

const noAnswer = () => new Unavailable('the node does not answer')

function unlessFailure(reply: Row | Error): Row {
  if (reply instanceof Error) throw reply
  if (reply[0] !== decodeFailure.tag) return reply
  const { code, detail } = decodeFailure(reply)
  if (code === Code.E_BUSY) throw new Busy(detail)
  throw PASSING.includes(code) ? new Unavailable(detail) : new Rejected(code, detail)
}
