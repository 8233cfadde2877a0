/** All that a patient's screens show, fetched and proven in one go. It is plain data, so the browser can keep it. */

import { type Affairs, type Permission, type Proxy, readAffairs } from '../core/affairs'
import { type Bytes, concat, demand, hex, u64 } from '../core/bytes'
import { type HistoryEntry, readEntry } from '../core/enrolment'
import { Code, Unavailable, unless } from '../core/errors'
import { type Member } from '../core/founding'
import { type Gap, gapsIn, heldLog, mergedLog } from '../core/gaps'
import { type Persona } from '../core/keyring'
import { type Line, type LogParts, checkLog, wholeLog } from '../core/log'
import { type Verdict } from '../core/operations'
import { limitKeys, withLimit } from '../core/proxy-limits'
import { RESTRICTIONS_VERSION, withDetail } from '../core/restrictions'
import { bytes, capped, maybe } from '../core/rows'
import { type Session } from '../core/session'
import { type Values, keyOf } from '../core/values'
import { decodeAccountReply, decodeHeldLinesReply, decodeLogReply } from '../core/wire/chain'
import { type LogHead, decodeEmergencyAccess, decodeLogHead } from '../core/wire/state'
import { kept } from '../keep'
import { KEYS_MAX, type Ledger, measured } from '../ledger'
import { type Names, namesOf } from '../names'

export interface View extends Affairs {
  /** Oldest first. Like `permissions` and `history`, it includes those of merged records. */
  lines: readonly Line[]
  /** The lines that no node has, and whether reports of released keys are lost. Missing in a view that an earlier release has kept. */
  gaps?: readonly Gap[]
  lacksReports?: boolean
  /** Missing in a view that an earlier release has kept. */
  history?: readonly HistoryEntry[]
  /** The merged records that this wallet has claimed too. */
  claimed?: readonly Bytes[]
  members: readonly Member[]
  names: Names
  /** What she calls those who act for her, by their ids. Missing in a view that an earlier release has kept. */
  carers?: Record<string, string>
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
    const pid = (await session.ask('account', decodeAccountReply)).identity
    if (pid === null) return null
    const isThere = (found: Values) => {
      demand(found.height >= seen, 'an older answer than this device has seen')
      return found.height >= wanted && found.get('identity', pid) !== null
    }
    const values = await ledger.provenWhen(isThere, () => ledger.proven(session, 'affairs', pid))
    const affairs = readAffairs(values, pid, persona.account)
    const records = [await fetchRecord(ledger, persona, session, values, affairs)]
    for (const other of affairs.status?.merged ?? []) {
      const theirs = await ledger.proven(session, 'affairs', other).catch(unless(Code.role)) // it has its own wallet
      if (theirs) records.push(await fetchRecord(ledger, persona, session, theirs, readAffairs(theirs, other)))
    }
    const lines = records.flatMap((one) => one.lines).sort((a, b) => a.timeMs - b.timeMs)
    const history = records.flatMap((one) => one.history).sort((a, b) => a.timeMs - b.timeMs)
    const permissions = records.flatMap((one) => one.permissions)
    const claimed = records.filter((one) => one.status?.owner).map((one) => one.pid)
    const clerks = history.map((entry) => ({ organisation: persona.organisation, person: entry.clerk ?? null }))
    const members = await ledger.members(session, [persona.organisation, ...lines.map((line) => line.organisation)])
    const reviews: View['reviews'] = {}
    const reviewsIn = (some: readonly Line[]) => ledger.rows(session, 'brokenGlass', some.filter(isEmergency).map((line) => line.access))
    // A node of release 0.4.0 refuses the reviews of a duplicate.
    const emergencies = (await reviewsIn(lines).catch(unless(Code.role))) ?? (await reviewsIn(records[0]!.lines))
    for (const { accessId, dueMs, review } of emergencies.map(decodeEmergencyAccess)) reviews[hex(accessId)] = { dueMs: capped(dueMs), verdict: review && review.verdict }
    const names = await namesOf(ledger.chain, members, [...lines.filter(isStaff), ...clerks], ledger.serverFor(persona.organisation))
    const lost = { gaps: records.flatMap((one) => one.gaps), lacksReports: records.some((one) => one.lacksReports) }
    return { ...affairs, ...lost, proxies: await withLimits(ledger, session, affairs), permissions, lines, history, claimed, members, reviews, names, carers: await kept('carers') }
  })
}

/** Fetches and verifies the whole access log and history of one identity. */
async function fetchRecord(ledger: Ledger, persona: Persona, session: Session, values: Values, affairs: Affairs) {
  const { pid, status } = affairs
  const head = maybe(decodeLogHead, values.get('logHead', pid))
  const whole = await wholeLog(head, (line, report) => session.ask('log', decodeLogReply, pid, line, report)).catch(unlessUnavailable)
  const log = whole ?? (await restOfLog(ledger, persona, pid, head!))
  const lines = measured(() => checkLog(pid, head, log, !whole))
  const lost = { gaps: gapsIn(pid, log, affairs.provenMs), lacksReports: log.releases.some((one) => !one.length) }
  const keys = Array.from({ length: status?.entries ?? 0 }, (_, at) => concat(pid, u64(at + 1)))
  const history = (await ledger.rows(session, 'patientHistory', keys)).map((entry) => readEntry(pid, entry))
  demand(history.length === keys.length, 'an entry of the history is left out')
  if (status?.enrolledMs) history.unshift({ pid, kind: 'enrolled', timeMs: status.enrolledMs })
  return { ...affairs, ...lost, lines, history, permissions: await withDetails(ledger, session, affairs) }
}

/** Prove each consent's detail, or that it has none, and which proxy signed it, at a checkpoint that has the consent. */
async function withDetails(ledger: Ledger, session: Session, { pid, height, version = 0, permissions }: Affairs): Promise<readonly Permission[]> {
  if (version < RESTRICTIONS_VERSION) return permissions
  const detailed: Permission[] = []
  for (let at = 0; at < permissions.length; at += KEYS_MAX) {
    const some = permissions.slice(at, at + KEYS_MAX)
    const values = await ledger.proven(session, 'values', some.map((one) => keyOf('consentDetail', pid, one.consent)))
    demand(values.height >= height, 'details that are older than their consents')
    const byProxies = some.filter((one) => one.isByProxy).map((one) => keyOf('consentSigner', pid, one.consent))
    const signers = byProxies.length ? await ledger.proven(session, 'values', byProxies) : null
    const signerOf = (one: Permission) => (one.isByProxy ? (maybe(bytes, signers!.get('consentSigner', pid, one.consent)) ?? undefined) : undefined)
    detailed.push(...some.map((one) => ({ ...withDetail(one, values.get('consentDetail', pid, one.consent)), signer: signerOf(one) })))
  }
  return detailed
}

/** Prove for each proxy whether their powers leave out sensitive records. */
async function withLimits(ledger: Ledger, session: Session, affairs: Affairs): Promise<readonly Proxy[]> {
  if ((affairs.version ?? 0) < RESTRICTIONS_VERSION) return affairs.proxies
  const limited: Proxy[] = []
  for (const proxy of affairs.proxies) {
    const values = await ledger.proven(session, 'values', limitKeys(affairs, proxy))
    demand(values.height >= affairs.height, 'a limit that is older than its proxy')
    limited.push(withLimit(affairs, proxy, values))
  }
  return limited
}

function unlessUnavailable(error: unknown): null {
  if (error instanceof Unavailable) return null
  throw error
}

/** Asks every node, so that a line counts as lost only if none of them has it. Throws Unavailable if too few answer. */
async function restOfLog(ledger: Ledger, persona: Persona, pid: Bytes, head: LogHead): Promise<LogParts> {
  const answers: LogParts[] = []
  const failures = await ledger.askEach(persona, async (session) => {
    const whole = await wholeLog(head, (line, report) => session.ask('log', decodeLogReply, pid, line, report)).catch(unlessUnavailable)
    answers.push(whole ?? (await heldLog(head, (first, ofReleases) => session.ask('heldLines', decodeHeldLinesReply, pid, first, ofReleases))))
  })
  const faulty = Math.floor((ledger.founding.charters.at(-1)!.seats.length - 1) / 3)
  const needed = Math.min(faulty + 1, answers.length + failures.length)
  const log = mergedLog(head, answers, needed)
  if (answers.length < needed && [...log.lines, ...log.releases].some((one) => !one.length)) throw new Unavailable('too few nodes answer')
  return log
}

export const isEmergency = (line: Line): boolean => line.decision === 0 && line.basis === 'btg'
export const isStaff = (line: Line): boolean => line.basis !== 'owner' && line.basis !== 'proxy'
export const hasGaps = (view: View): boolean => Boolean(view.gaps?.length || view.lacksReports)
