/** The nodes that the portals relay to. One is asked until it fails or lies, and then the next one takes over. */

import { unhex } from '../core/bytes'
import { ProofError, Unavailable } from '../core/errors'
import type { Founding } from '../core/founding'
import type { Signer } from '../core/keyring'
import { decodePassagesReply } from '../core/wire/chain'
import { encodeGetPassages } from '../core/wire/contract-requests'
import { Connection } from './connection'
import { Rejected, isNodeFault } from './errors'
import { abortable } from './waiting'

/** One node, through one portal. */
export interface Route {
  readonly address: string
  readonly node: string
}

interface Shared {
  readonly connection: Promise<Connection>
  users: number
}

/** What went wrong at each node, for one request. */
export class Failures {
  last: Error | undefined
  private proofError: Error | undefined
  private readonly rejecting = new Set<string>()

  constructor(private readonly nodes: Nodes) {}

  /** Note a node's failure. Throws any other error, and a rejection once it cannot be the work of faulty nodes. */
  add(route: Route, error: unknown): void {
    if (!isNodeFault(error)) throw error
    this.last = error
    if (error instanceof ProofError) this.proofError = error
    if (error instanceof Rejected && this.rejecting.add(route.node).size >= this.nodes.enough) throw error
  }

  /** The error that says most. A forged proof must not be hidden behind a later timeout. */
  get worst(): Error | undefined {
    return this.proofError ?? this.last
  }
}

export class Nodes {
  private preferred = 0
  private readonly shared = new Map<Route, Shared>()
  private readonly closing = new AbortController()

  constructor(
    readonly founding: Founding,
    readonly signer: Signer,
    private readonly routes: readonly Route[],
  ) {}

  /** How many nodes include an honest one: f + 1, or all that can be reached if they are fewer. */
  get enough(): number {
    const faultyMax = Math.floor((this.founding.charters.at(-1)!.seats.length - 1) / 3)
    return Math.min(faultyMax + 1, new Set(this.routes.map((route) => route.node)).size)
  }

  /** Return a new signal that is aborted with any of these, or when the ledger is closed. */
  signal(...others: (AbortSignal | undefined)[]): AbortSignal {
    return AbortSignal.any([this.closing.signal, ...others.filter((one) => one !== undefined)])
  }

  /** Return all routes, beginning with the one that has worked last. */
  inTurn(): Route[] {
    return [...this.routes.slice(this.preferred), ...this.routes.slice(0, this.preferred)]
  }

  /** Prefer the next route from now on, if this one was preferred. */
  passOver(route: Route): void {
    if (this.routes[this.preferred] !== route) return
    this.preferred = (this.preferred + 1) % this.routes.length
    this.closeIfUnused(route)
  }

  /** Return what `work` makes of the first node that does not fail. Throws Rejected, Unavailable or ProofError. */
  async ask<T>(signal: AbortSignal, work: (connection: Connection) => Promise<T>): Promise<T> {
    const failures = new Failures(this)
    const failed: Route[] = []
    for (const route of this.inTurn()) {
      try {
        const result = await this.at(route, signal, work)
        failed.forEach((one) => this.passOver(one))
        return result
      } catch (error) {
        failures.add(route, error)
        failed.push(route)
      }
    }
    throw failures.worst
  }

  /** Run `work` with the connection that all requests to this node share. */
  async at<T>(route: Route, signal: AbortSignal, work: (connection: Connection) => Promise<T>): Promise<T> {
    signal.throwIfAborted()
    const shared = this.shared.get(route) ?? { connection: this.connect(route, this.signal()), users: 0 }
    this.shared.set(route, shared)
    const forget = () => this.shared.get(route) === shared && this.shared.delete(route)
    shared.connection.catch(forget)
    shared.users++
    try {
      const connection = await abortable(shared.connection, signal)
      if (connection.isOpen) return await work(connection)
      forget() // The portal or the node has restarted since the last request.
    } finally {
      shared.users--
      this.closeIfUnused(route)
    }
    return this.at(route, signal, work)
  }

  /** Open a connection that the caller has to itself, and must close. Throws Unavailable or ProofError. */
  async connect({ address, node }: Route, signal: AbortSignal): Promise<Connection> {
    try {
      return await Connection.open(address, unhex(node), this.founding.chain, this.signer, signal)
    } catch (error) {
      signal.throwIfAborted()
      if (!(error instanceof Unavailable)) throw error
      throw new Unavailable(`cannot reach ${address}: the portal or the node is down, or has too many connections`)
    }
  }

  /** Return what a check of a proof returns, after learning from this node about any new validators. */
  verified<T>(connection: Connection, signal: AbortSignal, check: () => T): Promise<T> {
    return this.founding.believed(check, (epoch) =>
      connection.ask((id) => encodeGetPassages({ id, first: epoch }), decodePassagesReply, signal),
    )
  }

  /** Close all connections, and end everything that is waiting. */
  close(): void {
    this.closing.abort(new Error('the ledger has been closed'))
    for (const route of this.shared.keys()) this.drop(route)
  }

  /** A portal allows each visitor few connections, so only the preferred one stays open. */
  private closeIfUnused(route: Route): void {
    if (route !== this.routes[this.preferred] && this.shared.get(route)?.users === 0) this.drop(route)
  }

  private drop(route: Route): void {
    this.shared.get(route)?.connection.then(
      (connection) => connection.close(),
      () => {}, // Those who waited for it have been told.
    )
    this.shared.delete(route)
  }
}
