/** A patient's access log: lines that hash up to a proven head, so that none is missing (p2pledger/health/access/log.py). */

import { type Bytes, concat, demand, equal, hex, utf8 } from './bytes'
import { unpack } from './codec'
import { tagged } from './crypto'
import { Code } from './errors'
import { type Row, bytes, maybe, number, row, text } from './rows'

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
const EMPTY: Row = [0, START, 0, START]

/** As many lines as a head counts, page by page. `ask` gets a LogReply, which may be of a later checkpoint. */
export async function wholeLog(head: Row | null, ask: (line: number, report: number) => Promise<Row>): Promise<LogParts> {
  const [count, reported] = [number((head ?? EMPTY)[0]), number((head ?? EMPTY)[2])]
  let lines: Bytes[] = []
  let releases: Bytes[] = []
  while (lines.length < count || releases.length < reported) {
    const reply = await ask(lines.length + 1, releases.length + 1)
    const before = Math.min(lines.length, count) + Math.min(releases.length, reported)
    lines = lines.concat(row(reply[2]).map(bytes))
    releases = releases.concat(row(reply[7]).map(bytes))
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
    const verdicts = row(unpack(data.subarray(0, data.lastIndexOf(0x80)))).map(row)
    return verdicts.map(([name, , reason]) => ({ name: text(name), reason: maybe(text, reason) }))
      .filter(({ name, reason }) => /^[a-z][a-z0-9-]{0,31}$/.test(name) && (reason === null) === (decision === 0))
  } catch {
    return undefined // Before protocol version 3, a reader could choose labels that only look like a note.
  }
}

function chained(pid: Bytes, items: readonly Bytes[], purpose: string, [count, end]: Row, mayHaveGaps: boolean): Row[] {
  let previous = START as Bytes | null
  const rows = items.flatMap((item, at) => {
    if (mayHaveGaps && !item.length) {
      previous = null
      return []
    }
    const line = row(unpack(item))
    demand(equal(bytes(line[0]), pid) && line[1] === at + 1 && (!previous || equal(bytes(line[2]), previous)), `line ${at + 1} does not follow`)
    previous = tagged(purpose, item)
    return [line]
  })
  demand(items.length === count && (!previous || equal(previous, bytes(end))), 'the list ends elsewhere than the ledger says')
  return rows
}

/** All lines up to a proven head: none is missing, added or changed. A lease and its close give one Line. Throws ProofError. */
export function checkLog(pid: Bytes, head: Row | null, log: LogParts, mayHaveGaps = false): Line[] {
  const lastLost = log.lines.findLastIndex((item) => !item.length) + 1
  const reports = chained(pid, log.releases, 'p2pl/release-line/1', (head ?? EMPTY).slice(2), mayHaveGaps)
  const released = new Set(reports.map((report) => hex(bytes(report[5]))))
  const rows = chained(pid, log.lines, 'p2pl/log-line/1', head ?? EMPTY, mayHaveGaps)
  const lines = rows.map((line) => ({
    pid, number: number(line[1]), timeMs: number(line[4]), access: bytes(line[6]), person: maybe(bytes, line[8]),
    organisation: bytes(line[9]), purpose: text(line[10]), decision: number(line[11]), basis: text(line[12]),
    consent: maybe(bytes, line[13]), records: number(line[16]), scope: bytes(line[17]), reason: maybe(bytes, line[18]),
    policies: policiesIn(row(line[15]).map(bytes), number(line[11])),
    ...(number(line[1]) < lastLost && { isUnproven: true }),
    isEmpty: row(line[14]).length === 1 && equal(bytes(row(line[14])[0]), NO_RECORD),
    isReleased: released.has(hex(bytes(line[6]))) || [GATEWAY, OUTAGE, LEASE].includes(markOf(bytes(line[6]))),
  }))
  // A stranger can name any organisation, so only a known reader's late report counts.
  const late = lines.filter((line) => markOf(line.access) === OUTAGE && line.person !== null && line.decision !== Code.unknownActor)
  const outages = new Map(late.map((line) => [stemOf(line), parseInt(hex(line.access.subarray(4, 8)), 16) * 1000]))
  return withLeases(lines.map((line) => ({ ...line, outageMs: outages.get(stemOf(line)) ?? null })), rows)
}

/** Marks the leases, and folds each close into its lease (p2pledger/health/access/leases.py). */
function withLeases(lines: Line[], rows: readonly Row[]): Line[] {
  const open = new Map<string, Line>()
  const kept: Line[] = []
  for (const [at, line] of lines.entries()) {
    const [mark, id, scope] = [markOf(line.access), hex(line.access.subarray(4)), bytes(rows[at]![17])]
    // A reader can imitate the id of a close, but must then name a compartment.
    const isClose = mark === CLOSE && !row(rows[at]![14]).length && !['none', 'btg'].includes(line.basis)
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
