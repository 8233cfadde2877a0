/** The second half of the usual permission, which opens all allergies and medicines (p2pledger/records/essentials.py). */

import { type Permission } from '../core/affairs'
import { type Bytes, concat, equal, utf8 } from '../core/bytes'
import { pack } from '../core/codec'
import { sha256 } from '../core/crypto'

export const essentialsId = (consent: Bytes): Bytes => sha256(concat(utf8('p2pl/essentials/1'), consent)).subarray(0, 16)

/** Anybody who may sign for her can choose an id, so the id alone must not fold a permission into another. */
function areHalves(first: Permission, second: Permission): boolean {
  const termsOf = (one: Permission) => pack([one.pid, one.actors ?? [], one.purposes, one.toMs, one.isByProxy ?? null, one.isPaper, one.isDenial, one.emergency, one.setsAside ?? []])
  const isLikely = first.extent === 'plain' && second.classCount === 2 && first.toMs === second.toMs
  return isLikely && equal(termsOf(first), termsOf(second)) && equal(essentialsId(first.consent), second.consent)
}

export const secondHalfOf = (all: readonly Permission[], first: Permission): Permission | undefined => all.find((one) => areHalves(first, one))
export const firstHalfOf = (all: readonly Permission[], second: Permission): Permission | undefined => all.find((one) => areHalves(one, second))
