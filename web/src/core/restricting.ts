/** The operations of protocol version 4 that write permissions and restrictions (p2pledger/health/consent/restrictions.py). */

import { type Bytes, random } from './bytes'
import { type Value } from './codec'
import { type Actor } from './readers'
import { NEVER_MS, type Row } from './rows'
import { type Condition } from './templates'
import { encodeDefaultRestore, encodePermissionGrant, encodeRestrict } from './wire/requests'

const PART_HANDLES_MAX = 64

/** A field that is left out sets no limit. */
export interface Restricting {
  readers?: readonly Actor[]
  purposes?: readonly string[]
  encounters?: readonly Bytes[]
  /** Records of those visits that stay visible. That takes a permission beside the restriction. */
  kept?: readonly Bytes[]
  isDefaultOnly?: boolean
  condition?: Condition | null
  toMs?: number
  /** The permission that it is written together with. */
  madeWith?: Bytes
}

const conditionRow = (condition?: Condition | null): Value => (condition ? [condition.template.name, condition.values] : null)

/** It begins at time 0, as a block does: a gateway whose clock is behind must not take it for a future one. */
export function restrict(pid: Bytes, wanted: Restricting, id: Bytes = random(16)): Row {
  const { readers = [], purposes = [], encounters = [], isDefaultOnly, condition, toMs = NEVER_MS, madeWith = null } = wanted
  const parts: Value[] = []
  for (let at = 0; at < encounters.length; at += PART_HANDLES_MAX) parts.push([null, null, null, null, [], [], encounters.slice(at, at + PART_HANDLES_MAX)])
  const named = readers.map(({ kind, handle }) => [kind, handle])
  return encodeRestrict({ consentId: id, pid, capacity: 'patient', validFromMs: 0, validToMs: toMs, readers: named, purposes, parts, against: isDefaultOnly ? 'default' : 'everything', condition: conditionRow(condition), madeWith })
}

/** `terms` is the operation from `grant`. */
export const permit = (terms: Value, setsAside: readonly Bytes[], condition?: Condition | null): Value => encodePermissionGrant({ terms, setsAside, condition: conditionRow(condition) })

export const restoreDefault = (consentId: Bytes): Value => encodeDefaultRestore({ consentId, capacity: 'patient' })
