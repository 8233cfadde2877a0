/** What the screens that sign permissions, restrictions and revocations share. */

import { type Permission } from '../core/affairs'
import { type Bytes, equal } from '../core/bytes'
import { type Value } from '../core/codec'
import { Code, Explained, Refused } from '../core/errors'
import { RESTRICTIONS_VERSION } from '../core/restrictions'
import { shown, words } from '../words'
import { consentWords } from './consent-words'
import { firstHalfOf, secondHalfOf } from './essentials'
import { type Patient } from './patient.svelte'

/** What she is about to sign. `convert` is an earlier denial, signed again as a restriction. */
export type Signing = 'grant' | 'restrict' | 'end' | 'convert'

/** What she has ticked in a preview: the restrictions to set aside, and the operations that close other ways in. */
export interface Choices { setsAside: readonly Bytes[]; operations: readonly Value[]; isRestricting: boolean }
export const NO_CHOICES: Choices = { setsAside: [], operations: [], isRestricting: false }

export const hasRestrictions = ({ view }: Patient): boolean => (view.version ?? 0) >= RESTRICTIONS_VERSION

/** By the ledger's time: a wrong clock must not hide a button. */
export const isOpen = ({ view }: Patient, one: Permission): boolean => !one.isRevoked && !one.isUsedUp && one.toMs > view.provenMs

/** Return a permission, followed by its second half unless that was ended alone. She sees and ends the two as one. */
export function withSecondHalf(patient: Patient, one: Permission): Permission[] {
  const second = secondHalfOf(patient.view.permissions, one)
  return second && isOpen(patient, second) === isOpen(patient, one) ? [one, second] : [one]
}

/** Return the permission whose entry in her list stands for this one. */
export function listedAs(patient: Patient, one: Permission): Permission {
  const first = firstHalfOf(patient.view.permissions, one)
  return first && isOpen(patient, first) === isOpen(patient, one) ? first : one
}

/** A text that changes whenever one of her consents is added or ends. */
export const standingOf = (patient: Patient): string => patient.view.permissions.map((one) => Number(isOpen(patient, one))).join('')

/** Ending such a consent can let more people in, so it needs an unlock, as granting does. */
export const restricts = (one: Permission): boolean => one.isDenial || one.hasExceptions || one.emergency !== 'policy'

export const consentOf = ({ view }: Patient, id: Bytes): Permission | undefined => view.permissions.find((one) => equal(one.consent, id))

/** Sign operations on consents in one transaction, so that all or none take effect. */
export const signConsents = (patient: Patient, operations: readonly Value[]): Promise<void> =>
  patient.sign(...operations).catch((error) => {
    throw error instanceof Refused && error.code === Code.quota ? new Explained(consentWords.restrict.tooMany) : error
  })

/** Do something at each hospital. If only some fail, the error names them. */
export async function atEach(patients: readonly Patient[], work: (patient: Patient) => Promise<void>): Promise<void> {
  const results = await Promise.allSettled(patients.map(work))
  const failed = patients.filter((_, at) => results[at]!.status === 'rejected')
  if (results[0]?.status === 'rejected' && failed.length === patients.length) throw results[0].reason
  if (failed.length) throw new Explained(words.allow.failed(shown.list(failed.map((one) => one.house.name))))
}
