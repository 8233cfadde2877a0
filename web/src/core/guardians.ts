/** Guardians: naming them, and how they put new keys in place of lost ones (p2pledger/wallet/guardians.py). */

import { type JointKey } from './affairs'
import { type Bytes, compare, concat, equal, hex, random } from './bytes'
import { WrongFile } from './errors'
import { type Value, pack } from './codec'
import { isSigned, publicOf, said, sha256, sign, tagged } from './crypto'
import { type Persona, type Wallet, boxSecrets, seedOf } from './keyring'
import { type Escrow, type Papers } from './papers'
import { NEVER_MS } from './rows'
import { encrypt, sealCapsule } from './sealing'
import { encodeFreeze, encodeGuardianSet, encodeRecoveryStart, encodeUnfreeze } from './wire/requests'

export type Card = Papers['guardian-card']
export type Request = Papers['recovery-request']
export type Approval = Papers['guardian-approval']
export type Accepted = Papers['guardian-acceptance']['places'][number]

export const GUARDIANS_MAX = 16

const approving = (chain: Bytes, ...what: Value[]) => said('p2pl/guardian-approval/1', chain, pack(what))
const recovering = (chain: Bytes, request: Request, { pid, recovery, key, box }: Request['places'][number]) =>
  approving(chain, 'recover', pid, recovery, key, box, request.not_after_ms)
const guardianSeeds = (wallet: Wallet, pid: Bytes, salt: Bytes) => [wallet.secret, ...wallet.former].map((secret) => seedOf(secret, concat(pid, salt), 'guardian'))

export const recoveryLabel = (chain: Bytes, patient: Persona, keyEpoch: number): Value => ['recovery', chain, patient.organisation, patient.did, new Uint8Array(16), 0, keyEpoch]
export const recoveryId = (pid: Bytes, key: Bytes): Bytes => tagged('p2pl/guardian/1', pack(['recovery', pid, key])).slice(0, 16)

export const accept = (chain: Bytes, invitation: Papers['guardian-invitation'], wallet: Wallet): Papers['guardian-acceptance'] => ({
  places: invitation.places.map(({ organisation, pid, salt }) => {
    const seed = guardianSeeds(wallet, pid, salt)[0]!
    return { organisation, pid, salt, guardian: publicOf(seed), proof: sign(seed, approving(chain, 'guard', pid, salt)) }
  }),
})

/** Throws WrongFile unless the acceptance is for this patient, and its key is proven. */
export function acceptedFor(chain: Bytes, patient: Pick<Persona, 'organisation' | 'did'>, acceptance: Papers['guardian-acceptance']): Accepted {
  const place = acceptance.places.find((one) => equal(one.pid, patient.did) && equal(one.organisation, patient.organisation))
  if (!place || !isSigned(place.guardian, approving(chain, 'guard', place.pid, place.salt), place.proof)) throw new WrongFile('no acceptance for this patient')
  return place
}

/** The secrets of the box keys, so that old records open after a recovery, and only then. */
export function keepBoxes(chain: Bytes, patient: Persona, wallet: Wallet, joint: JointKey): Escrow {
  const key = random(32)
  const capsule = sealCapsule(key, recoveryLabel(chain, patient, joint.epoch), joint.point)
  return { key_epoch: joint.epoch, capsule, sealed: concat(...encrypt(key, pack(boxSecrets(wallet, patient.organisation)), sha256(capsule))) }
}

/** The operation, its hash, and a card for each guardian. A majority of them is needed. */
export function nameGuardians(accepted: readonly Accepted[], delayMs: number, escrow: Escrow | null): { operation: Value; terms: Bytes; cards: Card[] } {
  const threshold = majorityOf(accepted.length)
  const commitments = accepted.map(({ pid, salt, guardian }) => tagged('p2pl/guardian/1', pack([pid, salt, guardian]))).sort(compare)
  const operation = encodeGuardianSet({ pid: accepted[0]!.pid, threshold, guardians: commitments, delayMs, capsule: escrow && sha256(escrow.capsule), keyEpoch: escrow?.key_epoch ?? 0 })
  return {
    operation,
    terms: sha256(pack(operation)),
    cards: accepted.map(({ organisation, pid, salt, guardian }) => ({
      threshold, guardians: accepted.length, delay_ms: delayMs, places: [{ organisation, pid, salt, guardian, escrow }],
    })),
  }
}

export const majorityOf = (count: number): number => Math.floor(count / 2) + 1

/** What person and guardian compare by voice. */
export const wordOf = (request: Request): string =>
  hex(sha256(pack(request.places.map(({ pid, key, box }) => [pid, key, box]))).slice(0, 8)).match(/..../g)!.join(' ')

export const isAbout = (card: Card, paper: Request | Approval): boolean => paper.places.every(({ pid }) => card.places.some((one) => equal(one.pid, pid)))

/** Throws WrongFile where the card is not this guardian's. */
export function guardianSeed(wallet: Wallet, pid: Bytes, salt: Bytes | null | undefined, guardian: Bytes | null | undefined): Bytes {
  const seed = salt && guardian && guardianSeeds(wallet, pid, salt).find((one) => equal(publicOf(one), guardian))
  if (!seed) throw new WrongFile('the card of another guardian')
  return seed
}

function signedPlace(card: Card, wallet: Wallet, pid: Bytes, message: Bytes): Approval['places'][number] {
  const { salt, guardian } = card.places.find((one) => equal(one.pid, pid)) ?? {}
  const seed = guardianSeed(wallet, pid, salt, guardian)
  return { pid, salt: salt!, guardian: guardian!, signature: sign(seed, message) }
}

/** Throws WrongFile where the card is not this guardian's, or about somebody else. */
export const approve = (chain: Bytes, request: Request, card: Card, wallet: Wallet): Approval => ({
  kind: 'recover',
  until_ms: request.not_after_ms,
  places: request.places.map((asked) => signedPlace(card, wallet, asked.pid, recovering(chain, request, asked))),
})

/** The approvals with one more, each guardian once; throws WrongFile for one of something else. */
export function withApproval(chain: Bytes, request: Request, known: readonly Approval[], approval: Approval): Approval[] {
  const places = request.places.map((asked) => {
    const found = approval.places.find((one) => equal(one.pid, asked.pid))
    if (!found || !isSigned(found.guardian, recovering(chain, request, asked), found.signature)) throw new WrongFile('an approval of something else')
    return found
  })
  return [...known.filter((one) => !equal(one.places[0]!.guardian, places[0]!.guardian)), { ...approval, places }]
}

/** For the request's place number `at`, with approvals from `withApproval`. */
export function startRecovery(request: Request, at: number, approvals: readonly Approval[]): Value {
  const { pid, recovery, key, box } = request.places[at]!
  const signed = approvals.map((one) => one.places[at]!).map(({ salt, guardian, signature }) => [salt, guardian, signature])
  return encodeRecoveryStart({ pid, recovery, key, box, notAfterMs: request.not_after_ms, approvals: signed, isBeyondVeto: false })
}

type Freeze = Pick<Approval, 'kind' | 'until_ms'>
const FREEZES = new Map([['freeze', encodeFreeze], ['unfreeze', encodeUnfreeze]])

export const approveFreeze = (chain: Bytes, card: Card, wallet: Wallet, { kind, until_ms }: Freeze): Approval => ({
  kind,
  until_ms,
  places: card.places.map(({ pid }) => signedPlace(card, wallet, pid, approving(chain, kind, pid, until_ms))),
})

/** As `withApproval`, to freeze or to end that. One about another freeze takes the place of those known. */
export function withFreeze(chain: Bytes, card: Card, known: readonly Approval[], approval: Approval): Approval[] {
  const { kind, until_ms } = approval
  const places = card.places.map(({ pid }) => {
    const found = approval.places.find((one) => equal(one.pid, pid))
    const isTrue = found && FREEZES.has(kind) && until_ms < NEVER_MS && isSigned(found.guardian, approving(chain, kind, pid, until_ms), found.signature)
    if (!isTrue) throw new WrongFile('an approval of something else')
    return found
  })
  const alike = known.filter((one) => one.kind === kind && one.until_ms === until_ms && equal(one.places[0]!.pid, places[0]!.pid))
  return [...alike.filter((one) => !equal(one.places[0]!.guardian, places[0]!.guardian)), { ...approval, places }]
}

/** With approvals from `withFreeze`. */
export function freezing(pid: Bytes, approvals: readonly Approval[]): Value {
  const { kind, until_ms } = approvals[0]!
  const places = approvals.flatMap((one) => one.places).filter((one) => equal(one.pid, pid))
  return FREEZES.get(kind)!({ pid, untilMs: until_ms, approvals: places.map(({ salt, guardian, signature }) => [salt, guardian, signature]) })
}
