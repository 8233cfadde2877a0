/** Names of staff, believed where their employer has signed them (p2pledger/portal/names.py). */

import { type Bytes, equal, hex, unhex } from './core/bytes'
import { pack } from './core/codec'
import { isSigned, said } from './core/crypto'
import { type Member } from './core/founding'
import { served } from './ledger'

export interface Staff { organisation: Bytes; person: Bytes | null }
/** By `staffId`. */
export type Names = Record<string, string>

export const staffId = ({ organisation, person }: Staff): string => `${hex(organisation)}-${person && hex(person)}`
export const memberOf = (members: readonly Member[], organisation: Bytes) => members.find((one) => equal(one.organisation, organisation))

export function isNameSigned(chain: Bytes, members: readonly Member[], { organisation, person }: Staff, { name, signature }: { name: string; signature: Bytes }): boolean {
  const employer = memberOf(members, organisation)
  return employer !== undefined && isSigned(employer.account, said('p2pl/staff-name/1', chain, pack([organisation, person, name])), signature)
}

export async function namesOf(chain: Bytes, members: readonly Member[], people: readonly Staff[], server = location.href): Promise<Names> {
  const names: Names = {}
  const distinct = new Map(people.map((one) => [staffId(one), one]))
  await Promise.all([...distinct].map(async ([id, { organisation, person }]) => {
    const employer = memberOf(members, organisation)
    if (!employer || !person) return
    const told = await served<{ name: unknown; signature: unknown }>(new URL(`./names/${id}`, server).href)
    if (typeof told?.name !== 'string' || typeof told.signature !== 'string' || !/^[0-9a-f]{128}$/.test(told.signature)) return
    if (isNameSigned(chain, members, { organisation, person }, { name: told.name, signature: unhex(told.signature) })) names[id] = told.name
  }))
  return names
}
