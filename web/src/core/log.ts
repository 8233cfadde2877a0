/** A patient's access log: lines that hash up to a proven head, so that none is missing (p2pledger/health/access/log.py). */

import { type Bytes, concat, demand, equal, hex, utf8 } from './bytes'
import { unpack } from './codec'
import { tagged } from './crypto'
import { type Decoder, list } from './decoding'
import { Code } from './errors'
import { type LogReply } from './wire/chain'
import { type LogHead, type LogLine, decodeLogLine, decodePolicyVerdict, decodeReleaseLine } from './wire/state'

export interface Line {
  pid: Bytes
  number: number
  timeMs: number
  access: Bytes
  person: Bytes | null
  /** As the reader named it. */
  organisation: Bytes
  purpose: string
  /** 0: allowed. */
  decision: number
  basis: string
  consent: Bytes | null
  records: number
  /** The commitment to the list of records. Lines that an earlier release has stored lack it. */
  scope?: Bytes
  /** The commitment to the written reason. */
  reason: Bytes | null
  /** Whether any validator reports that it released keys for it, or a gateway handed the records out. */
  isReleased: boolean
  /** When a gateway showed the records, if that was before the ledger could decide. */
  outageMs: number | null
  /** Whether the request names only a placeholder, because the reader's console found no records to ask for. */
  isEmpty?: boolean
  /** All policies that agreed, or the one that refused with its reason. */
  policies?: { name: string; reason: string | null }[]
  /** Set for a gateway's lease. Once that is closed, `head` fixes the list of shown records, and `records` counts them. */
  lease?: { head: Bytes | null }
  /** Whether a later line is lost, so that no hash connects this one to the proven head. */
  isUnproven?: boolean
}

export interface LogParts { lines: readonly Bytes[]; releases: readonly Bytes[] }

/** Marks in access ids, "p2gw", "p2go", "p2gl" and "p2gc" (p2pledger/client/access_marks.py). */
const [GATEWAY, OUTAGE, LEASE, CLOSE] = ['70326777', '7032676f', '7032676c', '70326763']
const markOf = (access: Bytes) => hex(access.subarray(0, 4))
/** What an access shares with its late report. */
const stemOf = (line: Pick<Line, 'organisation' | 'access'>) => hex(line.organisation) + hex(line.access.subarray(8))

/** As in p2pledger/portal/staff/record_requests.py. */
const NO_RECORD = utf8('p2pl/no-record/1')
const START = new Uint8Array(32)
const EMPTY: LogHead = { count: 0, hash: START, releases: 0, releasesHash: START }

/** As many lines as a head counts, page by page. `ask` gets a LogReply, which may be of a later checkpoint. */
export async function wholeLog(head: LogHead | null, ask: (line: number, report: number) => Promise<Pick<LogReply, 'lines' | 'releases'>>): Promise<LogParts> {
  const { count, releases: reported } = head ?? EMPTY
  let lines: Bytes[] = []
  let releases: Bytes[] = []
  while (lines.length < count || releases.length < reported) {
    const reply = await ask(lines.length + 1, releases.length + 1)
    const before = Math.min(lines.length, count) + Math.min(releases.length, reported)
    lines = lines.concat(reply.lines)
    releases = releases.concat(reply.releases)
    demand(Math.min(lines.length, count) + Math.min(releases.length, reported) > before, 'the list ends before the ledger says so')
  }
  return { lines: lines.slice(0, count), releases: releases.slice(0, reported) }
}

/** Read the note that follows a line's labels, in handles marked "p2pn" (p2pledger/health/access/policy_notes.py). */
function policiesIn(labels: readonly Bytes[], decision: number): Line['policies'] {
  const pieces = labels.slice(labels.findLastIndex((one) => markOf(one) !== '7032706e') + 1)
  if (!pieces.length || (decision !== 0 && decision !== Code.policy)) return undefined
  const data = concat(...pieces.map((one) => one.subarray(4)))
  try {
    const verdicts = list(decodePolicyVerdict)(unpack(data.subarray(0, data.lastIndexOf(0x80))))
    return verdicts.map(({ name, reason }) => ({ name, reason }))
      .filter(({ name, reason }) => /^[a-z][a-z0-9-]{0,31}$/.test(name) && (reason === null) === (decision === 0))
  } catch {
    return undefined // Before protocol version 3, a reader could choose labels that only look like a note.
  }
}

/** One of the two hash chains of a log: its lines, or the reports of released keys. */
export interface HashChain<T> { decode: Decoder<T>; purpose: string; count: number; end: Bytes }
export type Linked = Pick<LogLine, 'pid' | 'sequence' | 'previous'>

export const chainsOf = (head: LogHead) => ({
  lines: { decode: decodeLogLine, purpose: 'p2pl/log-line/1', count: head.count, end: head.hash },
  releases: { decode: decodeReleaseLine, purpose: 'p2pl/release-line/1', count: head.releases, end: head.releasesHash },
})

function chained<T extends Linked>(pid: Bytes, items: readonly Bytes[], { decode, purpose, count, end }: HashChain<T>, mayHaveGaps: boolean): T[] {
  let previous = START as Bytes | null
  const rows = items.flatMap((item, at) => {
    if (mayHaveGaps && !item.length) {
      previous = null
      return []
    }
    const line = decode(unpack(item))
    demand(equal(line.pid, pid) && line.sequence === at + 1 && (!previous || equal(line.previous, previous)), `line ${at + 1} does not follow`)
    previous = tagged(purpose, item)
    return [line]
  })
  demand(items.length === count && (!previous || equal(previous, end)), 'the list ends elsewhere than the ledger says')
  return rows
}

/** All lines up to a proven head: none is missing, added or changed. A lease and its close give one Line. Throws ProofError. */
export function checkLog(pid: Bytes, head: LogHead | null, log: LogParts, mayHaveGaps = false): Line[] {
  const lastLost = log.lines.findLastIndex((item) => !item.length) + 1
  const chains = chainsOf(head ?? EMPTY)
  const released = new Set(chained(pid, log.releases, chains.releases, mayHaveGaps).map((report) => hex(report.accessId)))
  const rows = chained(pid, log.lines, chains.lines, mayHaveGaps)
  const lines = rows.map((line) => ({
    pid, number: line.sequence, timeMs: line.timeMs, access: line.accessId, person: line.actor,
    organisation: line.organisation, purpose: line.purpose, decision: line.decision, basis: line.basis,
    consent: line.consentId, records: line.nRecords, scope: line.scopeCommit, reason: line.reasonCommit,
    policies: policiesIn(line.labels, line.decision),
    ...(line.sequence < lastLost && { isUnproven: true }),
    isEmpty: line.compartments.length === 1 && equal(line.compartments[0]!, NO_RECORD),
    isReleased: released.has(hex(line.accessId)) || [GATEWAY, OUTAGE, LEASE].includes(markOf(line.accessId)),
  }))
  // A stranger can name any organisation, so only a known reader's late report counts.
  const late = lines.filter((line) => markOf(line.access) === OUTAGE && line.person !== null && line.decision !== Code.unknownActor)
  const outages = new Map(late.map((line) => [stemOf(line), parseInt(hex(line.access.subarray(4, 8)), 16) * 1000]))
  return withLeases(lines.map((line) => ({ ...line, outageMs: outages.get(stemOf(line)) ?? null })), rows)
}

/** Marks the leases, and folds each close into its lease (p2pledger/health/access/leases.py). */
function withLeases(lines: Line[], rows: readonly LogLine[]): Line[] {
  const open = new Map<string, Line>()
  const kept: Line[] = []
  for (const [at, line] of lines.entries()) {
    const [mark, id, scope] = [markOf(line.access), hex(line.access.subarray(4)), rows[at]!.scopeCommit]
    // A reader can imitate the id of a close, but must then name a compartment.
    const isClose = mark === CLOSE && !rows[at]!.compartments.length && !['none', 'btg'].includes(line.basis)
    const lease = isClose ? open.get(id) : undefined
    if (lease) {
      Object.assign(lease, { records: line.records, lease: { head: scope } })
      open.delete(id)
      continue
    }
    if (mark === LEASE && line.decision === 0 && line.purpose !== 'BTG' && equal(scope, START)) open.set(id, Object.assign(line, { lease: { head: null } }))
    kept.push(line)
  }
  return kept
}

/** Whether a gateway showed records under this line, and so has kept a list of them. */
export const isByGateway = (line: Line): boolean =>
  line.outageMs !== null || (line.decision === 0 && [GATEWAY, LEASE].includes(markOf(line.access)))
