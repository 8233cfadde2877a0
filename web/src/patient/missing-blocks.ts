/** A block holds at one hospital. Find those that a patient has only at her others. */

import type { Permission } from '../core/affairs'
import { hex } from '../core/bytes'
import { keep, kept } from '../keep'
import type { Patient } from './patient.svelte'
import type { Person } from './person.svelte'

/** A block's commitments have a public salt, so they are equal at all hospitals. */
const blockedBy = (one: Permission) => (one.isBlock && one.actors?.map(hex)) || []

/** Return one block for each reader, without those that she has lifted here. */
export function blocksMissingAt(here: Patient, person: Person): Person['permissions'] {
  const known = here.view.permissions.flatMap(blockedBy)
  return person.permissions.filter(({ patient, permission: one }) => {
    if (!one.isBlock || one.isRevoked || one.toMs <= patient.view.provenMs) return false
    const isNew = !blockedBy(one).some((actor) => known.includes(actor))
    known.push(...blockedBy(one))
    return isNew
  })
}

/** Remember on this device that she does not want these blocks at this hospital. */
export async function declineBlocks({ id }: Patient, blocks: Person['permissions']): Promise<string[]> {
  const earlier = (await kept(`declinedBlocks/${id}`)) ?? []
  return keep(`declinedBlocks/${id}`, [...earlier, ...blocks.map((one) => hex(one.permission.consent))])
}
