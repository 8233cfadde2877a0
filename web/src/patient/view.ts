/** All that a patient's screens show, fetched and proven in one go. It is plain data, so the browser can keep it. */

import { type Affairs, readAffairs } from '../core/affairs'
import { type Bytes, concat, demand, hex, u64 } from '../core/bytes'
import { type HistoryEntry, readEntry } from '../core/enrolment'
import { Code, unless } from '../core/errors'
import { type Member } from '../core/founding'
import { type Persona } from '../core/keyring'
import { type Line, checkLog, wholeLog } from '../core/log'
import { type Verdict } from '../core/operations'
import { bytes, capped, maybe, row } from '../core/rows'
import { type Session } from '../core/session'
import { type Values } from '../core/values'
import { type Ledger, measured } from '../ledger'
import { type Names, namesOf } from '../names'

export interface View extends Affairs {
  /** Oldest first. Like `permissions` and `history`, it includes those of merged records. */
  lines: readonly Line[]
  /** Missing in a view that an earlier release has kept. */
  history?: readonly HistoryEntry[]
  /** The merged records that this wallet has claimed too. */
  claimed?: readonly Bytes[]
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
    const records = [await fetchRecord(ledger, session, values, affairs)]
    for (const other of affairs.status?.merged ?? []) {
      const theirs = await ledger.proven(session, 'affairs', other).catch(unless(Code.role)) // it has its own wallet
      if (theirs) records.push(await fetchRecord(ledger, session, theirs, readAffairs(theirs, other)))
    }
    const lines = records.flatMap((one) => one.lines).sort((a, b) => a.timeMs - b.timeMs)
    const history = records.flatMap((one) => one.history).sort((a, b) => a.timeMs - b.timeMs)
    const permissions = records.flatMap((one) => one.permissions)
    const claimed = records.filter((one) => one.status?.owner).map((one) => one.pid)
    const clerks = history.map((entry) => ({ organisation: persona.organisation, person: entry.clerk ?? null }))
    const members = await ledger.members(session, [persona.organisation, ...lines.map((line) => line.organisation)])
    const reviews: View['reviews'] = {}
    for (const [access, , , , dueMs, found] of await ledger.rows(session, 'brokenGlass', lines.filter(isEmergency).map((line) => line.access)))
      reviews[hex(bytes(access))] = { dueMs: capped(dueMs), verdict: found === null ? null : (row(found)[1] as Verdict) }
    const names = await namesOf(ledger.chain, members, [...lines.filter(isStaff), ...clerks], ledger.serverFor(persona.organisation))
    return { ...affairs, permissions, lines, history, claimed, members, reviews, names }
  })
}

/** Fetches and verifies the whole access log and history of one identity. */
async function fetchRecord(ledger: Ledger, session: Session, values: Values, affairs: Affairs) {
  const { pid, status } = affairs
  const head = maybe(row, values.get('logHead', pid))
  const log = await wholeLog(head, (line, report) => session.call('log', pid, line, report))
  const lines = measured(() => checkLog(pid, head, log))
  const keys = Array.from({ length: status?.entries ?? 0 }, (_, at) => concat(pid, u64(at + 1)))
  const history = (await ledger.rows(session, 'patientHistory', keys)).map((entry) => readEntry(pid, entry))
  demand(history.length === keys.length, 'an entry of the history is left out')
  if (status?.enrolledMs) history.unshift({ pid, kind: 'enrolled', timeMs: status.enrolledMs })
  return { ...affairs, lines, history }
}

export const isEmergency = (line: Line): boolean => line.decision === 0 && line.basis === 'btg'
export const isStaff = (line: Line): boolean => line.basis !== 'owner' && line.basis !== 'proxy'
