/** All that a patient's screens show, fetched and proven in one go. It is plain data, so the browser can keep it. */

import { type Affairs, readAffairs } from '../core/affairs'
import { demand, hex } from '../core/bytes'
import { type Member } from '../core/founding'
import { type Persona } from '../core/keyring'
import { type Line, checkLog, wholeLog } from '../core/log'
import { type Verdict } from '../core/operations'
import { bytes, capped, maybe, row } from '../core/rows'
import { type Values } from '../core/values'
import { type Ledger, measured } from '../ledger'
import { type Names, namesOf } from '../names'

export interface View extends Affairs {
  lines: readonly Line[]
  members: readonly Member[]
  names: Names
  /** Of emergency accesses, by their ids. */
  reviews: Record<string, { dueMs: number; verdict: Verdict | null }>
}

/** A permission that was given on this device: the ledger does not know in words whom it is for. */
export interface Given { whom: string; card: string }

/**
 * Null where the node does not know the key. `seen` is the checkpoint that this device has proven before: an older one
 * is a lie or a node that lags. `wanted` is the height of what it has just signed.
 */
export function fetchView(ledger: Ledger, persona: Persona, seen: number, wanted: number): Promise<View | null> {
  return ledger.ask(persona, async (session) => {
    const pid = maybe(bytes, (await session.call('account'))[2])
    if (pid === null) return null
    const isThere = (found: Values) => {
      demand(found.height >= seen, 'an older answer than this device has seen')
      return found.height >= wanted && found.get('identity', pid) !== null
    }
    const values = await ledger.provenWhen(isThere, () => ledger.proven(session, 'affairs', pid))
    const affairs = readAffairs(values, pid, persona.account)
    const head = maybe(row, values.get('logHead', pid))
    const log = await wholeLog(head, (line, report) => session.call('log', pid, line, report))
    const lines = measured(() => checkLog(pid, head, log))
    const members = await ledger.members(session, [persona.organisation, ...lines.map((line) => line.organisation)])
    const reviews: View['reviews'] = {}
    for (const [access, , , , dueMs, found] of await ledger.rows(session, 'brokenGlass', lines.filter(isEmergency).map((line) => line.access)))
      reviews[hex(bytes(access))] = { dueMs: capped(dueMs), verdict: found === null ? null : (row(found)[1] as Verdict) }
    const names = await namesOf(ledger.chain, members, lines.filter(isStaff), ledger.serverFor(persona.organisation))
    return { ...affairs, lines, members, reviews, names }
  })
}

export const isEmergency = (line: Line): boolean => line.decision === 0 && line.basis === 'btg'
export const isStaff = (line: Line): boolean => line.basis !== 'owner' && line.basis !== 'proxy'
