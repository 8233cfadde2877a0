/** A deployed contract: call it, look calls up, read and list its rows, and follow its events. */

import { hex, unhex } from '../core/bytes'
import type { Value } from '../core/codec'
import { Unavailable } from '../core/errors'
import { checkValues } from '../core/verify'
import type { Executed } from '../core/wire/chain'
import { encodeContractCall, encodeGetRows } from '../core/wire/contract-requests'
import { decodeRowsReply } from '../core/wire/contracts'
import { type Abi, type ContractTypes, lookUpName } from './abi'
import { fieldsToWire, fromWire } from './contract-values'
import { Code, Declined, InvalidInput, OutcomeUnknown, Refused, codeName } from './errors'
import { type AnyEvent, type ContractEvent, EventDecoder, type FeedEvent } from './events'
import { Feed, formatCursor, parseCursor } from './feed'
import { Listing, rowKey } from './listing'
import type { Nodes } from './nodes'
import { packSigned, unpackSigned } from './signed-codec'
import type { State } from './state'
import { type CallId, type Patience, type SignedCall, type Transactions, parseId } from './transactions'
import type { Trials } from './trials'

const ARGUMENTS_BYTES_MAX = 4_096
const [PAGE_ROWS, PAGE_ROWS_MAX] = [100, 256]
const [CALL_MS, CALL_MS_MAX] = [60_000, 2 ** 31 - 1]
const ADVICE: Record<number, string> = {
  [Code.E_STATE]: "the contract has been upgraded or retired; run 'p2pledger contract abi' again",
  [Code.E_FORMAT]: "the ABI does not fit the contract; run 'p2pledger contract abi' again",
  [Code.E_QUOTA]: "the contract's rows are full; the members can raise its quota with 'contract upgrade --mib'",
  [Code.E_TX_EXPIRED]: "it came too late; check this machine's clock, and make the call again",
}

export interface ReadOptions {
  signal?: AbortSignal
}

export interface CallOptions extends ReadOptions {
  /** How long to try once the call's turn has come. The default is a minute. */
  timeoutMs?: number
}

export interface ListOptions<Equal> extends ReadOptions {
  /** Values for the first parts of a table's key, or for the first fields of an index. */
  equal?: Equal
  /** The `next` of the page before. */
  after?: string
  /** The most rows in a page: 100 by default, and at most 256. */
  limit?: number
}

export interface EventOptions extends ReadOptions {
  /** Where to start: "1:0", a call's `cursor` or an event's `next`. The default is the next block. */
  from?: string
  /** Called whenever the feed leaves a node that has failed or lied. It then tries the others, without end. */
  onRetry?: (error: Error) => void
}

/** The proven result of a call that has succeeded. */
export interface CallResult<Types extends ContractTypes = ContractTypes> {
  /** For `Contract.lookUp`. */
  id: string
  /** The transaction's id, as commands and events show it. */
  transaction: string
  height: number
  /** The call's position in the chain. Events that are followed from here begin with its own. */
  cursor: string
  events: ContractEvent<Types>[]
}

export interface Page<Key = unknown, Row = unknown> {
  rows: { key: Key; value: Row }[]
  /** The height of the checkpoint at which all these rows are proven. */
  height: number
  /** Pass this as `after` for the next page. It is null on the last one. */
  next: string | null
  /** Whether it is proven that no row is left out. That is possible only for one list of an ordered table. */
  isComplete: boolean
}

/** What the contracts of one ledger share. */
export interface Services {
  nodes: Nodes
  state: State
  transactions: Transactions
  trials: Trials
}

type Name<Names> = keyof Names & string
type Listed<Types extends ContractTypes, Source extends Name<Types['listings']>> = Types['listings'][Source]

export class Contract<Types extends ContractTypes = ContractTypes> {
  private readonly decoder: EventDecoder

  /** Use `Ledger.contract`. */
  constructor(
    readonly abi: Abi<Types>,
    private readonly services: Services,
    /** Whether the ABI described the active version when this was opened. If not, it can only read. */
    readonly isCurrent: boolean,
  ) {
    this.decoder = new EventDecoder(abi, services.state)
  }

  /**
   * Call an action, and return its proven result. Any number of calls may run at once.
   *
   * Throws Declined or Refused if it has failed or its trial has, and OutcomeUnknown if it may have run or may yet run.
   * After any other error it has not run, and never will.
   */
  async call<Action extends Name<Types['actions']>>(
    action: Action,
    args: Types['actions'][Action],
    options: CallOptions = {},
  ): Promise<CallResult<Types>> {
    const patience = this.patience(options)
    const [call, executed] = await this.afterTrial(this.operation(action, args), patience, async (operation) => {
      const decided = await this.services.transactions.call(operation, patience)
      this.services.trials.noteReceipt(decided[1].receipt.height)
      return decided
    })
    return this.result(call, executed, patience.signal)
  }

  /** Sign a call without sending it, so that it can be stored first. Send it soon: it expires in ten minutes. */
  async prepare<Action extends Name<Types['actions']>>(
    action: Action,
    args: Types['actions'][Action],
    options: ReadOptions = {},
  ): Promise<SignedCall> {
    const { id, signed } = await this.afterTrial(this.operation(action, args), this.patience(options), (operation) =>
      this.services.transactions.sign(operation, this.signal(options)),
    )
    return { id, signed }
  }

  /** Send a signed call. However often it is sent, it runs at most once. Throws like `call`, or Superseded. */
  async send(signed: string, options: CallOptions = {}): Promise<CallResult<Types>> {
    const [call, patience] = [this.services.transactions.parse(signed), this.patience(options)]
    if (call.contract !== this.abi.name) throw new InvalidInput(`this is a call of the contract ${call.contract}`)
    const executed = await this.services.transactions.send(call, patience)
    this.services.trials.noteReceipt(executed.receipt.height)
    return this.result(call, executed, patience.signal).catch((error) => {
      // The call has run, but its events need another version's program, which could not be fetched.
      throw error instanceof Refused ? error : new OutcomeUnknown(call.id, signed, error)
    })
  }

  /**
   * Return the proven result of one of this key's calls, or null if the nodes have none. Null proves nothing: the call
   * may still run. Throws Declined, Refused or Superseded if the call is proven to have failed.
   */
  async lookUp(id: string, options: ReadOptions = {}): Promise<CallResult<Types> | null> {
    const [call, signal] = [parseId(id, this.services.nodes.signer.account), this.signal(options)]
    const executed = await this.services.transactions.lookUp(call, signal)
    return executed && this.result(call, executed, signal)
  }

  /** Return a row, or null. Both are proven, and at least as new as every call and event that this ledger has seen. */
  async row<Table extends Name<Types['tables']>>(
    table: Table,
    key: Types['tables'][Table]['key'],
    options: ReadOptions = {},
  ): Promise<Types['tables'][Table]['value'] | null> {
    const data = await this.services.state.value(rowKey(this.abi, table, key), this.signal(options))
    return data && fromWire(unpackSigned(data), this.abi.tables[table]!.value)
  }

  /** Return one page of a table or an index. Every row is proven. */
  async page<Source extends Name<Types['listings']>>(
    source: Source,
    options: ListOptions<Listed<Types, Source>['equal']> = {},
  ): Promise<Page<Listed<Types, Source>['key'], Listed<Types, Source>['value']>> {
    const { nodes, state } = this.services
    const { limit = PAGE_ROWS } = options
    if (!Number.isInteger(limit) || limit < 1 || limit > PAGE_ROWS_MAX) {
      throw new InvalidInput(`limit must be from 1 to ${PAGE_ROWS_MAX}`)
    }
    if (!/^([0-9a-f]{2})*$/.test(options.after ?? '')) throw new InvalidInput('`after` must be the `next` of a page')
    const [listing, after] = [new Listing(this.abi, source, options.equal ?? []), unhex(options.after ?? '')]
    listing.requirePosition(after)
    const fields = { contract: this.abi.name, source, equal: packSigned(listing.equal), after, limit }
    const signal = this.signal(options)
    return nodes.ask(signal, async (connection) => {
      const least = await state.checkpoint(connection, after.length ? 0 : await state.tip(connection, signal), signal)
      const reply = await connection.ask((id) => encodeGetRows({ id, ...fields }), decodeRowsReply, signal)
      const { height, anchor, rows, order, next } = reply
      await nodes.verified(connection, signal, () =>
        checkValues(nodes.founding.headers(anchor), height, [...rows, ...order]),
      )
      if (height < least) throw new Unavailable(`the node lists the rows of height ${height}, which is outdated`)
      state.note(height)
      const isComplete = listing.followsTree
      return { rows: listing.rowsOf(reply, after, limit), height, next: next && hex(next), isComplete }
    })
  }

  /** Yield the rows of all pages. Later pages may be proven at later heights. */
  async *rows<Source extends Name<Types['listings']>>(
    source: Source,
    options: ListOptions<Listed<Types, Source>['equal']> = {},
  ): AsyncGenerator<{ key: Listed<Types, Source>['key']; value: Listed<Types, Source>['value'] }, void> {
    let page = await this.page(source, options)
    yield* page.rows
    while (page.next !== null) {
      page = await this.page(source, { ...options, after: page.next })
      yield* page.rows
    }
  }

  /** Yield proven events in the chain's order, until the loop is left. A faulty node could leave some out. */
  async *events(options: EventOptions = {}): AsyncGenerator<FeedEvent<Types>, void> {
    const { nodes, state } = this.services
    const signal = this.signal(options)
    const start =
      options.from === undefined
        ? { height: (await nodes.ask(signal, (connection) => state.tip(connection, signal))) + 1, index: 0 }
        : parseCursor(options.from)
    const feed = new Feed(nodes, state, this.abi.name, start)
    for await (const { receipt, events } of feed.receipts(signal, options.onRetry)) {
      const { height, index } = receipt
      state.note(height)
      const decoded = (await this.decoder.decode(events ?? [], signal)) as AnyEvent<Types>[]
      for (const [at, event] of decoded.entries()) {
        const next = formatCursor({ height, index: at === decoded.length - 1 ? index + 1 : index })
        yield { ...event, transaction: hex(receipt.transaction), height, next }
      }
    }
  }

  private signal({ signal }: ReadOptions): AbortSignal {
    return this.services.nodes.signal(signal)
  }

  private patience({ timeoutMs = CALL_MS, ...options }: CallOptions): Patience {
    if (!(timeoutMs > 0 && timeoutMs <= CALL_MS_MAX)) throw new InvalidInput(`timeoutMs must be 1 to ${CALL_MS_MAX}`)
    return { signal: this.signal(options), timeoutMs }
  }

  private afterTrial<T>(operation: Value, patience: Patience, sign: (operation: Value) => Promise<T>): Promise<T> {
    return this.services.trials.turn(operation, patience.signal, patience.timeoutMs, (code) => {
      if (code !== 0) throw this.refusal({ id: '', version: this.abi.program }, code)
      return sign(operation)
    })
  }

  private operation(action: string, args: object): Value {
    const { abi } = this
    if (!this.isCurrent) throw new InvalidInput(`cannot call ${abi.name}: ${ADVICE[Code.E_STATE]}`)
    const { steps, parameters } = lookUpName(abi, 'action', abi.actions, action)
    const encoded = packSigned(fieldsToWire(args, parameters, action, abi))
    if (encoded.length > ARGUMENTS_BYTES_MAX) {
      throw new InvalidInput(`the arguments take ${encoded.length} bytes, and the limit is ${ARGUMENTS_BYTES_MAX}`)
    }
    return encodeContractCall({ name: abi.name, program: unhex(abi.program), action, steps, arguments: encoded })
  }

  private async result(call: CallId, { receipt, events }: Executed, signal: AbortSignal): Promise<CallResult<Types>> {
    const { height, code } = receipt
    this.services.state.note(height)
    if (code !== 0) throw this.refusal(call, code)
    const decoded = (await this.decoder.decode(events ?? [], signal)) as ContractEvent<Types>[]
    return { id: call.id, transaction: hex(call.transaction), height, cursor: formatCursor(receipt), events: decoded }
  }

  private refusal({ id, version }: Pick<CallId, 'id' | 'version'>, code: number): Refused {
    const { name, program, reasons, faults } = this.abi
    if (code < Code.E_CONTRACT) {
      const advice = ADVICE[code] ?? 'docs/reference/codes.md explains it'
      return new Refused(`${name}: the chain refused the call with ${codeName(code)}: ${advice}`, code, id)
    }
    const number = code - Code.E_CONTRACT
    const reason = program.startsWith(version) ? reasons[number] : undefined
    return new Declined(name, reason ?? `reason ${number} of another version`, !!reason && number < faults, id)
  }
}
