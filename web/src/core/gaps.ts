/** What is left of an access log that has lost lines (p2pledger/client/partial_log.py). A lost line is an empty one. */

import { type Bytes, equal, hex } from './bytes'
import { unpack } from './codec'
import { tagged } from './crypto'
import { type LogParts } from './log'
import { type Row, bytes, number, row } from './rows'

/** Consecutive lines that no node has, with the times of their neighbours. */
export interface Gap { pid: Bytes; first: number; count: number; afterMs: number | null; beforeMs: number }

const PAGE = 256
const LOST = new Uint8Array()

/** Ask one node for whichever lines it has. `ask` gets a HeldLinesReply. */
export async function heldLog(head: Row, ask: (first: number, ofReleases: boolean) => Promise<Row>): Promise<LogParts> {
  async function held(count: number, ofReleases: boolean) {
    const lines = new Array<Bytes>(count).fill(LOST)
    for (let first = 1; first <= count; first += PAGE)
      for (const [at, line] of row((await ask(first, ofReleases))[0]).map(row))
        if (number(at) >= 1 && number(at) <= count) lines[number(at) - 1] = bytes(line)
    return lines
  }
  return { lines: await held(number(head[0]), false), releases: await held(number(head[2]), true) }
}

/** Put a log together from several nodes' answers. A line before a gap is taken only if `needed` nodes send it. */
export function mergedLog(head: Row, answers: readonly LogParts[], needed: number): LogParts {
  function merged(lists: (readonly Bytes[])[], purpose: string, [count, end]: Row) {
    const lines = new Array<Bytes>(number(count)).fill(LOST)
    let wanted = bytes(end) as Bytes | null
    for (let at = lines.length - 1; at >= 0; at--) {
      const sent = lists.map((list) => list[at] ?? LOST).filter((line) => line.length)
      const isRight = (line: Bytes) => (wanted ? equal(tagged(purpose, line), wanted) : sent.filter((other) => equal(other, line)).length >= needed)
      const line = sent.find(isRight)
      lines[at] = line ?? LOST
      wanted = line ? bytes(row(unpack(line))[2]) : null
    }
    return lines
  }
  return {
    lines: merged(answers.map((one) => one.lines), 'p2pl/log-line/1', head),
    releases: merged(answers.map((one) => one.releases), 'p2pl/release-line/1', head.slice(2)),
  }
}

/** Return the gaps of a checked log, oldest first. `provenMs` is the time of its proof. */
export function gapsIn(pid: Bytes, { lines }: LogParts, provenMs: number): Gap[] {
  const timeOf = (line: Bytes | undefined) => (line ? number(row(unpack(line))[4]) : null)
  const gaps: Gap[] = []
  for (const [at, line] of lines.entries()) {
    if (line.length) continue
    if (at === 0 || lines[at - 1]!.length) gaps.push({ pid, first: at + 1, count: 0, afterMs: timeOf(lines[at - 1]), beforeMs: provenMs })
    const gap = gaps.at(-1)!
    gap.count++
    if (lines[at + 1]?.length) gap.beforeMs = timeOf(lines[at + 1])!
  }
  return gaps
}

export const gapId = (gap: Gap): string => `${hex(gap.pid)}-gap-${gap.first}`
