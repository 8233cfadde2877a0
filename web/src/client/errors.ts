/** The package's errors. For a call, the class says whether it is safe to make the call again. */

import { ProofError, Unavailable } from '../core/errors'

/** The codes of p2pledger/primitives/errors.py that a call or a read can meet. */
export const Code = {
  E_FORMAT: 1,
  E_SIG: 3,
  E_NONCE: 5,
  E_TX_EXPIRED: 6,
  E_UNKNOWN_SENDER: 7,
  E_BUSY: 10,
  E_INTERNAL: 12,
  E_DUP: 20,
  E_ROLE: 21,
  E_NOT_FOUND: 22,
  E_STATE: 23,
  E_SUSPENDED: 27,
  E_QUOTA: 52,
  E_FROZEN: 63,
  E_UNAVAILABLE: 67,
  E_STALE: 86,
  E_CONTRACT: 1000,
} as const

export const codeName = (code: number): string =>
  Object.entries(Code).find(([, number]) => number === code)?.[0] ?? `code ${code}`

/** An argument or an option is wrong. Nothing was sent. */
export class InvalidInput extends Error {
  override name = 'InvalidInput'
}

/** The nodes do not answer a request, for example because this key may not read a row. That is not proven. */
export class Rejected extends Error {
  override name = 'Rejected'

  constructor(
    readonly code: number,
    detail: string,
  ) {
    super(`${codeName(code)}: ${detail}`)
  }
}

/** A node has no room for a request, or no receipt yet. */
export class Busy extends Unavailable {}

/** The chain has provably refused a call, or a trial did before it was signed, so it changed nothing. */
export class Refused extends Error {
  override name = 'Refused'

  constructor(
    message: string,
    readonly code: number,
    /** The call's id. It is empty if a trial refused the call before it was signed. */
    readonly id: string,
  ) {
    super(message)
  }
}

/** The contract itself refused a call, with a failed `require` or a fault such as a missing row. */
export class Declined extends Refused {
  override name = 'Declined'

  constructor(
    contract: string,
    /** In the words of the contract's author. */
    readonly reason: string,
    readonly isFault: boolean,
    id: string,
  ) {
    super(`${contract}: ${reason}`, Code.E_CONTRACT, id)
  }
}

/** It is proven that another transaction has used a call's nonce, so the call has not run and never will. */
export class Superseded extends Error {
  override name = 'Superseded'

  constructor(readonly id: string) {
    super(`another transaction has used the nonce of call ${id}; make the call again`)
  }
}

/**
 * A call was sent, and nothing is proven about it: it may have run, or may run until it expires. Do not make it again.
 * Pass `signed` to `Contract.send`, or `id` to `Contract.lookUp`. `cause` has the last thing that went wrong.
 */
export class OutcomeUnknown extends Error {
  override name = 'OutcomeUnknown'

  constructor(
    readonly id: string,
    readonly signed: string,
    cause: unknown,
  ) {
    const why = cause instanceof Error ? cause.message : String(cause)
    super(`call ${id} has no proven result (${why}); send it again or look it up, but do not sign it anew`, { cause })
  }
}

/** Return whether another node might do better. */
export const isNodeFault = (error: unknown): error is Error =>
  error instanceof ProofError || error instanceof Unavailable || error instanceof Rejected
