/** Sign and send calls so that each runs at most once, whatever the portal and the nodes claim. */

import { type Bytes, equal, hex, random, unhex } from '../core/bytes'
import { type Value, unpack } from '../core/codec'
import { sha256 } from '../core/crypto'
import { ProofError, Unavailable } from '../core/errors'
import { signerOf } from '../core/keyring'
import { transaction } from '../core/operations'
import { row } from '../core/rows'
import type { Executed } from '../core/wire/chain'
import { encodeSubmit } from '../core/wire/contract-requests'
import { decodeBody, decodeContractCall, decodeEnvelope } from '../core/wire/contracts'
import type { Connection } from './connection'
import { Code, InvalidInput, OutcomeUnknown, Rejected, Superseded } from './errors'
import { Failures, type Nodes } from './nodes'
import { Nonces } from './nonces'
import { type Attempt, type Fate, Receipts } from './receipts'
import { Semaphore, sleep } from './waiting'

const VALID_MS = 600_000
/** More calls at once would only wait in the portal, which passes on 50 frames a second for each visitor. */
const IN_FLIGHT_MAX = 32
const [PAUSE_MS_FIRST, PAUSE_MS_MAX] = [100, 2_000]
const [VERSION_DIGITS, ACCOUNT_DIGITS] = [8, 16]
const CALL_ID = new RegExp(`^([0-9a-f]{64})-([0-9]{1,15})-([0-9a-f]{${VERSION_DIGITS}})-([0-9a-f]{${ACCOUNT_DIGITS}})$`)

/** A call that is signed. Both strings can be stored, and used by another process with the same key. */
export interface SignedCall {
  /** For `Contract.lookUp`. It begins with the transaction's id. */
  readonly id: string
  /** The transaction in hexadecimal, for `Contract.send`. */
  readonly signed: string
}

/** What a call's id holds. Nodes find a receipt by its nonce, and the number of a reason depends on the version. */
export interface CallId extends Attempt {
  readonly id: string
  /** The first digits of the program's hash. */
  readonly version: string
}

export interface Call extends CallId, SignedCall {
  readonly contract: string
}

/** When to give up: when the signal is aborted, or this long after a call's turn has come. */
export interface Patience {
  readonly signal: AbortSignal
  readonly timeoutMs: number
}

/** Parse the id of a call that `account` has signed. Throws InvalidInput. */
export function parseId(id: string, account: Bytes): CallId {
  const [, digits, nonce, version, signer] = CALL_ID.exec(id) ?? []
  if (!digits || !version) throw new InvalidInput('this is not the `id` of a call from `call` or `prepare`')
  // Each key has its own nonces, so another key's call would seem to be superseded even if it has run.
  if (signer !== hex(account).slice(0, ACCOUNT_DIGITS)) {
    throw new InvalidInput('another key has signed this call; connect with that key to look it up')
  }
  return { id, transaction: unhex(digits), nonce: Number(nonce), version }
}

export class Transactions {
  private readonly nonces: Nonces
  private readonly receipts: Receipts
  private readonly inFlight = new Semaphore(IN_FLIGHT_MAX)

  constructor(private readonly nodes: Nodes) {
    this.nonces = new Nonces(nodes)
    this.receipts = new Receipts(nodes)
  }

  /** Sign a contract's call with a new nonce. */
  async sign(operation: Value, signal: AbortSignal): Promise<Call> {
    const { founding, signer } = this.nodes
    const nonce = await this.nonces.take(VALID_MS, signal)
    // Two programs that sign the same call with the same nonce in the same millisecond would make one transaction, and
    // both would get its receipt. A cosigner, which contracts never see, makes each transaction unique.
    const unique = signerOf(random(32))
    const expiresMs = Math.max(Date.now(), founding.timeMs) + VALID_MS
    return this.parse(hex((await transaction(founding.chain, signer, nonce, expiresMs, [operation], [unique])).data))
  }

  /** Parse a call that this key has signed. Throws InvalidInput. */
  parse(signed: string): Call {
    try {
      const envelope = decodeEnvelope(unpack(unhex(signed)))
      const { chain, sender, nonce } = decodeBody(unpack(envelope.body))
      const { name, program } = decodeContractCall(row(unpack(envelope.operations))[0])
      if (equal(chain, this.nodes.founding.chain) && equal(sender, this.nodes.signer.account)) {
        const [version, signer] = [hex(program).slice(0, VERSION_DIGITS), hex(sender).slice(0, ACCOUNT_DIGITS)]
        const id = `${hex(sha256(envelope.body))}-${nonce}-${version}-${signer}`
        return { ...parseId(id, sender), signed, contract: name }
      }
    } catch (error) {
      if (!(error instanceof ProofError)) throw error
    }
    throw new InvalidInput('this is not a call that this key has signed for this chain')
  }

  /** Sign and send a call, and sign it again only if it is proven never to run. Throws OutcomeUnknown. */
  call(operation: Value, patience: Patience): Promise<[Call, Executed]> {
    return this.inTurn(patience, async (signal) => {
      for (;;) {
        const call = await this.sign(operation, signal)
        const fate = await this.decide(call, signal)
        if (fate !== 'superseded') return [call, fate]
      }
    })
  }

  /** Send a signed call, which may have been sent before. Throws OutcomeUnknown or Superseded. */
  async send(call: Call, patience: Patience): Promise<Executed> {
    return unlessSuperseded(call, await this.inTurn(patience, (signal) => this.decide(call, signal)))
  }

  /** Return a call's proven receipt, or null if f + 1 nodes say that there is none. Throws Superseded. */
  async lookUp(call: CallId, signal: AbortSignal): Promise<Executed | null> {
    const { nodes, receipts } = this
    const [failures, denying] = [new Failures(nodes), new Set<string>()]
    for (const route of nodes.inTurn()) {
      const fate = await nodes
        .at(route, signal, async (connection) =>
          (await receipts.exists(connection, call.nonce, signal)) ? receipts.fate(connection, call, signal) : null,
        )
        .catch((error) => failures.add(route, error))
      if (fate) return unlessSuperseded(call, fate)
      if (fate === null && denying.add(route.node).size >= nodes.enough) return null
    }
    throw failures.worst
  }

  private inTurn<T>({ signal, timeoutMs }: Patience, task: (signal: AbortSignal) => Promise<T>): Promise<T> {
    return this.inFlight.run(signal, async () => {
      const late = new AbortController()
      const timer = setTimeout(() => late.abort(new Error(`no proof came within ${timeoutMs} ms`)), timeoutMs)
      return task(this.nodes.signal(signal, late.signal)).finally(() => clearTimeout(timer))
    })
  }

  /** Send the same bytes to one node after another, until one proves their fate. Throws OutcomeUnknown. */
  private async decide(call: Call, signal: AbortSignal): Promise<Fate> {
    const failures = new Failures(this.nodes)
    try {
      const fate = await this.askInRounds(call, failures, signal)
      if (fate === 'superseded') this.nonces.collided(call.nonce)
      else this.nonces.used(call.nonce)
      return fate
    } catch (error) {
      this.nonces.release(call.nonce)
      throw new OutcomeUnknown(call.id, call.signed, (signal.aborted && failures.worst) || error)
    }
  }

  private async askInRounds(call: Call, failures: Failures, signal: AbortSignal): Promise<Fate> {
    const data = unhex(call.signed)
    for (let pauseMs = PAUSE_MS_FIRST; ; pauseMs = Math.min(2 * pauseMs, PAUSE_MS_MAX)) {
      for (const route of this.nodes.inTurn()) {
        try {
          return await this.nodes.at(route, signal, async (connection) => {
            await this.submit(connection, call, data, signal)
            return this.receipts.fate(connection, call, signal)
          })
        } catch (error) {
          failures.add(route, error)
          if (error instanceof ProofError || error instanceof Unavailable) this.nodes.passOver(route)
        }
      }
      await sleep(pauseMs, signal)
    }
  }

  /** Submit a transaction. It is no obstacle that its nonce is taken, perhaps by this very transaction. */
  private async submit(connection: Connection, { nonce }: Call, data: Bytes, signal: AbortSignal): Promise<void> {
    try {
      await connection.ask((id) => encodeSubmit({ id, transaction: data }), row, signal)
    } catch (error) {
      if (!(error instanceof Rejected)) throw error
      const isTaken = error.code === Code.E_NONCE || error.code === Code.E_DUP
      if (!isTaken && !(await this.receipts.exists(connection, nonce, signal))) throw error
    }
  }
}

function unlessSuperseded({ id }: CallId, fate: Fate): Executed {
  if (fate === 'superseded') throw new Superseded(id)
  return fate
}
