/** The ways to close what a preview says would stay open. The hospital names the openings; this device writes the operations. */

import { type Bytes, hex } from '../core/bytes'
import { type Value } from '../core/codec'
import { type Audience, type Effect } from '../core/effects'
import { ENROLMENT_VERSION } from '../core/enrolment'
import { revoke } from '../core/operations'
import { type Actor, block } from '../core/readers'
import { restrict } from '../core/restricting'
import { words } from '../words'
import { type ConsentNames } from './consent-names.svelte'
import { consentWords } from './consent-words'
import { type Patient } from './patient.svelte'
import { consentOf, hasRestrictions, isOpen, listedAs, restricts, withSecondHalf } from './restricting'

export interface Closing { key: string; label: string; operations: Value[]; isRestricting: boolean }

const told = consentWords.preview

const actorOf = ({ reader, organisation }: Audience): Actor | null => reader ?? (organisation && { kind: 'organisation', handle: organisation })

/** A consent that also denies something is left out, because ending it could open more. */
function stopping(names: ConsentNames, patient: Patient, id: Bytes): Closing[] {
  const found = consentOf(patient, id)
  if (!found || restricts(found) || !isOpen(patient, found)) return []
  const one = listedAs(patient, found)
  const operations = withSecondHalf(patient, one).map((half) => revoke(half.consent))
  return [{ key: `stop ${hex(one.consent)}`, label: `${told.stop(names.basis(patient, one.consent))} (${names.terms(patient, one)})`, operations, isRestricting: false }]
}

function turningDefaultOff(names: ConsentNames, patient: Patient, audience: Audience): Closing[] {
  if (audience.namedIn || !hasRestrictions(patient)) return []
  const actor = actorOf(audience)
  const label = told.defaultOff(actor ? names.actor(patient, actor) : words.may.anybody)
  const operation = restrict(patient.view.pid, { readers: actor ? [actor] : [], isDefaultOnly: true })
  return [{ key: `default ${actor ? hex(actor.handle) : ''}`, label, operations: [operation], isRestricting: true }]
}

function blocking(names: ConsentNames, patient: Patient, audience: Audience): Closing[] {
  const actor = actorOf(audience)
  if (!actor || (patient.view.version ?? 0) < ENROLMENT_VERSION) return []
  return [{ key: `block ${hex(actor.handle)}`, label: told.block(names.actor(patient, actor)), operations: [block(patient.view.pid, actor)], isRestricting: true }]
}

/** A block is offered only with a revocation: with a new permission, it would undo that too. */
export function closingsOf(names: ConsentNames, patient: Patient, stillOpen: readonly Effect[], isEnding: boolean): Closing[] {
  const all = stillOpen.flatMap(({ audience, sight }) => [
    ...(isEnding ? blocking(names, patient, audience) : []),
    ...sight.through.flatMap((id) => (id ? stopping(names, patient, id) : turningDefaultOff(names, patient, audience))),
  ])
  return [...new Map(all.map((one) => [one.key, one])).values()]
}
