/** How consents and blocks name a reader (p2pledger/health/consent/blocks.py, health/identity/personal_groups.py). */

import { type Bytes, equal, random, utf8 } from './bytes'
import { type Value, pack } from './codec'
import { isSigned, said, tagged } from './crypto'
import { type Member } from './founding'
import { type ActorKind } from './operations'
import { NEVER_MS } from './rows'
import { decodeSignedName } from './wire/privacy'
import { encodeReaderBlock } from './wire/operations'

export interface Actor { kind: ActorKind; handle: Bytes }

/** A block's public salt, which is also in the place of its document. */
export const BLOCK_MARK = utf8('p2pl/block-reader/1'.padEnd(32, '\0'))

export const roleHandle = (role: string): Bytes => utf8(role.padEnd(16, '\0'))

/** Whether one of a consent's commitments is to this actor. */
export function namesActor(commits: readonly Bytes[] | undefined, salt: Bytes, { kind, handle }: Actor): boolean {
  const commit = tagged('p2pl/actor/1', pack([salt, kind, handle]))
  return (commits ?? []).some((one) => equal(one, commit))
}

export const block = (pid: Bytes, { kind, handle }: Actor, id: Bytes = random(16), validToMs = NEVER_MS): Value => encodeReaderBlock({ consentId: id, pid, capacity: 'patient', kind: kind as Exclude<ActorKind, 'role'>, handle, validToMs })

export const isPersonalGroup = (handle: Bytes, employer: Bytes): boolean => equal(handle.subarray(0, 8), tagged('p2pl/personal-group/1', employer).subarray(0, 8))

/** Return the person in a SignedName, or null unless their employer has signed it. */
export function signedStaff(chain: Bytes, members: readonly Member[], signed: Value) {
  const { organisation, handle, name, signature } = decodeSignedName(signed)
  const employer = members.find((one) => equal(one.organisation, organisation))
  if (!employer) return null
  const kind: ActorKind = isPersonalGroup(handle, employer.organisation) ? 'group' : 'person'
  const message = said('p2pl/staff-name/1', chain, pack([employer.organisation, handle, name]))
  return isSigned(employer.account, message, signature) ? { employer, kind, handle, name: `${name}, ${employer.name}` } : null
}

/** Like `signedStaff`, but only for a personal group. A permission needs that, because no other member can claim one. */
export function checkName(chain: Bytes, members: readonly Member[], signed: Value) {
  const staff = signedStaff(chain, members, signed)
  return staff?.kind === 'group' ? staff : null
}
