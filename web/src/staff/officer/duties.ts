/** What waits for a privacy officer. Each item is proven; that none is left out is the node's word. */

import { type Deletion, readDeletion } from '../../core/affairs'
import { type Bytes, hex } from '../../core/bytes'
import { Code, unless } from '../../core/errors'
import { type Persona } from '../../core/keyring'
import { bytes, capped } from '../../core/rows'
import { decodeAccess } from '../../core/wire/access'
import { decodeEmergencyAccess, decodeKeyOwner } from '../../core/wire/state'
import { type Ledger } from '../../ledger'
import { memberOf, namesOf, staffId } from '../../names'

export interface Review { access: Bytes; pid: Bytes; organisation: Bytes; person: Bytes; reader: string; subject?: string; records: number; reason: Bytes; dueMs: number }
export interface Duties { reviews: Review[]; deletions: Deletion[]; provenMs: number; isCut: boolean }

const byDue = (a: { dueMs: number }, b: { dueMs: number }) => a.dueMs - b.dueMs

/** From height `wanted` on; null for a key that is no auditor's. */
export const fetchDuties = (ledger: Ledger, officer: Persona, wanted: number): Promise<Duties | null> =>
  ledger.ask(officer, async (session) => {
    const values = await ledger.provenWhen((found) => found.height >= wanted, () => ledger.proven(session, 'duties'))
    const members = await ledger.members(session)
    const open = values.all('brokenGlass').map(decodeEmergencyAccess).filter((used) => used.review === null).map(({ accessId, pid, organisation, dueMs }) => {
      const { request, author } = decodeAccess(values.get('access', accessId))
      const person = decodeKeyOwner(values.get('keyOwner', author)).id
      return { access: accessId, pid, organisation, person, records: request.nRecords, reason: bytes(request.reasonCommit), dueMs: capped(dueMs) }
    })
    const names = await namesOf(ledger.chain, members, open)
    const nameOf = (one: (typeof open)[number]) => names[staffId(one)] ?? hex(one.person)
    const reviews = open.map((one) => ({ ...one, reader: `${nameOf(one)}, ${memberOf(members, one.organisation)?.name ?? hex(one.organisation)}` }))
    return { reviews: reviews.sort(byDue), deletions: values.all('erasure').map(readDeletion).sort(byDue), provenMs: values.provenMs, isCut: values.isCut }
  }).catch(unless(Code.role))
