/** What is left of an access log that has lost lines (p2pledger/client/partial_log.py). A lost line is an empty one. */

import { type Bytes, equal, hex } from './bytes'
import { unpack } from './codec'
import { tagged } from './crypto'
import { type HashChain, type Linked, type LogParts, chainsOf } from './log'
import { type HeldLinesReply } from './wire/chain'
import { type LogHead, decodeLogLine } from './wire/state'

/** Consecutive lines that no node has, with the times of their neighbours. */
export interface Gap { pid: Bytes; first: number; count: number; afterMs: number | null; beforeMs: number }

const PAGE = 256
const LOST = new Uint8Array()

/** Ask one node for whichever lines it has. */
export async function heldLog(head: LogHead, ask: (first: number, ofReleases: boolean) => Promise<HeldLinesReply>): Promise<LogParts> {
  async function held(count: number, ofReleases: boolean) {
    const lines = new Array<Bytes>(count).fill(LOST)
    for (let first = 1; first <= count; first += PAGE)
      for (const [at, line] of (await ask(first, ofReleases)).lines) if (at >= 1 && at <= count) lines[at - 1] = line
    return lines
  }
  return { lines: await held(head.count, false), releases: await held(head.releases, true) }
}

/** Put a log together from several nodes' answers. A line before a gap is taken only if `needed` nodes send it. */
export function mergedLog(head: LogHead, answers: readonly LogParts[], needed: number): LogParts {
  function merged(lists: (readonly Bytes[])[], { decode, purpose, count, end }: HashChain<Linked>) {
    const lines = new Array<Bytes>(count).fill(LOST)
    let wanted = end as Bytes | null
    for (let at = lines.length - 1; at >= 0; at--) {
      const sent = lists.map((list) => list[at] ?? LOST).filter((line) => line.length)
      const isRight = (line: Bytes) => (wanted ? equal(tagged(purpose, line), wanted) : sent.filter((other) => equal(other, line)).length >= needed)
      const line = sent.find(isRight)
      lines[at] = line ?? LOST
      wanted = line ? decode(unpack(line)).previous : null
    }
    return lines
  }
  return {
    lines: merged(answers.map((one) => one.lines), chainsOf(head).lines),
    releases: merged(answers.map((one) => one.releases), chainsOf(head).releases),
  }
}

/** Return the gaps of a checked log, oldest first. `provenMs` is the time of its proof. */
export function gapsIn(pid: Bytes, { lines }: LogParts, provenMs: number): Gap[] {
  const timeOf = (line: Bytes | undefined) => (line ? decodeLogLine(unpack(line)).timeMs : null)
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
