/** What can go wrong, by who is to blame. */

/** What a node or the server gave us does not show what it claims. */
export class ProofError extends Error {}

/** Nobody answers; the same request may succeed later. */
export class Unavailable extends Error {}

/** The server is older than the request. */
export class UnknownRequest extends Unavailable {}

/** The person chose a file that does not belong here. */
export class WrongFile extends Error {}

/** A link is damaged, or is not meant for this device. */
export class WrongLink extends Error {}

/** The message is a sentence for the visitor, in their language. */
export class Explained extends Error {}

/** More than a stated limit. */
export class TooMuch extends Error {}

/** The passkey was refused, is gone, or cannot seal. */
export class NoPasskey extends Error {}

/** The codes of p2pledger/primitives/errors.py that the pages tell apart. */
export const Code = {
  nonce: 5, late: 6, duplicate: 20, notFound: 22, role: 21, notOwner: 24, unknownActor: 25, suspended: 27,
  credential: 26, notYet: 43, actor: 44, purpose: 45, uses: 49, noEmergency: 50, quota: 52,
  noConsent: 40, revoked: 41, expired: 42, scope: 46, label: 47, objection: 56, policy: 57, frozen: 63, timelock: 97, state: 23, cosigners: 9,
} as const

/** A rule of the ledger says no. */
export class Refused extends Error {
  constructor(readonly code: number) {
    super(`refused with code ${code}`)
  }
}

/** For `catch`: null in place of these refusals. */
export const unless = (...codes: number[]) => (error: unknown): null => {
  if (error instanceof Refused && codes.includes(error.code)) return null
  throw error
}
