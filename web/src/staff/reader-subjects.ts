/** Recognise one reader behind several ids, so that their accesses from a device and through a gateway are one opening. */

import { hex } from '../core/bytes'
import type { Case } from './officer/calls'
import type { Duties, Review } from './officer/duties'
import { ask } from './server'

const idOf = ({ organisation, person }: Review) => `${hex(organisation)}-${hex(person)}`

/** Ask the organisation's server for the accounts of colleagues who have opened the same chart. */
export async function withReaderSubjects(duties: Duties | null, account: string): Promise<Duties | null> {
  if (!duties) return null
  const charts = [...Map.groupBy(duties.reviews, (one) => hex(one.organisation) + hex(one.pid)).values()]
  const shared = charts.filter((some) => new Set(some.map(idOf)).size > 1).flat()
  const subjects = new Map<string, string>()
  for (const [id, { pid, access }] of new Map(shared.map((one) => [idOf(one), one]))) {
    // Without the account, the accesses are merely reviewed apart.
    const found = await ask<Case>('case', { account, pid: hex(pid), which: hex(access) }).catch(() => null)
    if (found?.subject) subjects.set(id, found.subject)
  }
  return { ...duties, reviews: duties.reviews.map((one) => ({ ...one, subject: subjects.get(idOf(one)) })) }
}
