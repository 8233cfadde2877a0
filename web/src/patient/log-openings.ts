/** Join the lines that one opening of a chart leaves in the log. Each search, page or file can be a line. */

import { equal } from '../core/bytes'
import { Code } from '../core/errors'
import type { Line } from '../core/log'
import { staffId } from '../names'
import type { View } from './view'

type Known = Pick<View, 'names' | 'permissions'>

const OPENING_MS = 10 * 60_000

/** A request for a part that she has hidden belongs to the opening. Any other refusal is news, and so is a late report. */
function mayJoin({ decision, consent, isReleased, isEmpty, outageMs, isUnproven }: Line, view: Known): boolean {
  if (outageMs !== null || isUnproven) return false
  if (!decision) return isReleased || Boolean(isEmpty)
  const hidden = consent && view.permissions.find((one) => equal(one.consent, consent))?.restriction?.records
  return decision === Code.objection && Boolean(hidden) && hidden !== 'all'
}

/** Group lines, given newest first. A reader has one id at a vault and another at a gateway, so the name counts. */
export function openingsIn<T extends { line: Line; patient: { view: Known } }>(
  entries: readonly T[],
): (T & { lines: Line[] })[] {
  const openings: (T & { lines: Line[] })[] = []
  const latest = new Map<string, Line[]>()
  for (const entry of entries.toReversed()) {
    const [{ line }, { view }] = [entry, entry.patient]
    const isPart = line.person !== null && !equal(line.person, line.organisation) && mayJoin(line, view)
    const key =
      isPart && [line.pid, line.organisation, view.names[staffId(line)] || line.person, line.purpose].join(' ')
    const lines = key && latest.get(key)
    if (lines && line.timeMs - lines[0]!.timeMs < OPENING_MS) {
      lines.push(line)
    } else {
      openings.push({ ...entry, lines: [line] })
      if (key) latest.set(key, openings.at(-1)!.lines)
    }
  }
  return openings.reverse()
}
