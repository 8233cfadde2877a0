/** Join the lines that one opening of a chart leaves in the log. At a gateway, each of its searches can be a line. */

import { type Line, isByGateway } from '../core/log'

const OPENING_MS = 10 * 60_000

/** Group lines, given newest first. A refusal, a lease and a late report each say something of their own. */
export function openingsIn<T extends { line: Line }>(entries: readonly T[]): (T & { lines: Line[] })[] {
  const openings: (T & { lines: Line[] })[] = []
  const latest = new Map<string, Line[]>()
  for (const entry of entries.toReversed()) {
    const { line } = entry
    const isSearch = isByGateway(line) && !line.decision && !line.lease && line.outageMs === null && !line.isUnproven
    const key = [line.pid, line.organisation, line.person, line.purpose, line.basis].join(' ')
    const lines = isSearch && latest.get(key)
    if (lines && line.timeMs - lines[0]!.timeMs < OPENING_MS) {
      lines.push(line)
    } else {
      openings.push({ ...entry, lines: [line] })
      if (isSearch) latest.set(key, openings.at(-1)!.lines)
    }
  }
  return openings.reverse()
}
