/** A visit in words. */

import { type Bytes, equal, hex } from '../core/bytes'
import { Code } from '../core/errors'
import { type Line, isByGateway } from '../core/log'
import { memberOf, staffId } from '../names'
import { shown, words } from '../words'
import { type View, isEmergency } from './view'

const told = words.looked
const REASONS: Record<number, string> = {
  [Code.noConsent]: told.noPermission, [Code.revoked]: words.may.ended, [Code.expired]: words.may.over, [Code.scope]: told.tooMuch, [Code.label]: told.tooMuch,
  [Code.objection]: words.history.objected, [Code.notYet]: told.reasons.notYet, [Code.actor]: told.reasons.actor, [Code.purpose]: told.reasons.purpose,
  [Code.uses]: told.reasons.uses, [Code.noEmergency]: told.reasons.emergency, [Code.cosigners]: told.reasons.emergency,
  [Code.unknownActor]: told.reasons.staff, [Code.credential]: told.reasons.staff, [Code.suspended]: told.reasons.staff,
}

export const purposeOf = (code: string): string => (words.purposes as Record<string, string>)[code === 'BTG' ? 'ETREAT' : code] ?? words.purposes.other

export const outcomeOf = (line: Line) => (line.decision !== 0 && line.outageMs === null ? 'refused' : isEmergency(line) ? 'emergency' : line.isReleased ? 'opened' : 'allowed')

/** No visit: the custodian has given records new versions. */
const isChange = (line: Line) => line.person !== null && equal(line.person, line.organisation)

/** By the name that she gave them, or else by the number in their entry under "Who may look". */
export function carerName(view: View, id: Bytes | null | undefined): string {
  if (id && equal(id, view.pid)) return told.you // She is the proxy of a duplicate that she has claimed.
  const name = id && view.carers?.[hex(id)]
  return name ? told.carer(name) : id ? `${words.may.proxy} (${shortId(id)})` : words.may.proxy
}

export function who(view: View, line: Line): string {
  if (line.person && equal(line.person, view.pid)) return told.you
  if (line.basis === 'proxy') return carerName(view, line.person)
  const formerCarer = line.decision === Code.unknownActor && line.person && view.carers?.[hex(line.person)]
  if (formerCarer) return formerCarer
  const house = memberOf(view.members, line.organisation)
  if (!house || line.decision === Code.unknownActor) return told.stranger // anybody can name any organisation
  if (isChange(line)) return house.name
  const name = view.names[staffId(line)]
  return name ? `${name}, ${house.name}` : told.somebody(house.name)
}

export function what(line: Line): string {
  if (isChange(line)) return told.changed(words.count(line.records))
  if (line.lease) return !line.lease.head ? words.leases.open : line.records ? words.leases.closed(words.count(line.records)) : words.leases.empty
  if (line.outageMs !== null) {
    return `${told.outage(words.count(line.records), shown.moment(line.outageMs))} ${line.decision === 0 ? '' : told.refusedLater}`
  }
  const outcome = outcomeOf(line)
  if (line.isEmpty && !line.isReleased && outcome !== 'refused') return words.entry.nothing
  // A gateway logs a search that found nothing as a request for one record.
  if (outcome === 'emergency' && line.records === 1 && isByGateway(line)) return words.entry.searched
  return outcome === 'refused' ? `${told.refused} ${REASONS[line.decision] ?? ''}` : told[outcome](words.count(line.records))
}

export function reviewOf(view: View, line: Line): string {
  const review = view.reviews[hex(line.access)]
  if (!review) return ''
  return review.verdict ? told.verdicts[review.verdict] : told.due(shown.day(review.dueMs))
}

export const shortId = (id: Bytes): string => hex(id.subarray(0, 4))

/** Marks an entry that belongs to a merged record. A view that an earlier release has kept has no pids. */
export const recordOf = (view: View, pid: Bytes | undefined): string => (!pid || equal(pid, view.pid) ? '' : ` · ${words.history.duplicate(shortId(pid))}`)
