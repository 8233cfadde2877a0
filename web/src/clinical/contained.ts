/** List the results that a laboratory report contains, so that they count like results that are records of their own. */

import type { DiagnosticReport, Observation } from 'fhir/r4'
import { utf8 } from '../core/bytes'
import { isIn } from './codes'
import { type Entry, entryOf } from './entries'
import { listOf } from './fhir'
import { isFromPatient } from './patient-notes'
import { homeOf } from './sections'

const known = new WeakMap<Entry, Entry[]>()

/**
 * A result has its report's time and subject unless it has its own. A withdrawn report withdraws its results, and those
 * in a patient's own report are hers.
 */
function withContext(result: Observation, report: DiagnosticReport): Observation {
  const { effectiveDateTime, effectivePeriod, issued, subject, status } = report
  const isDated = Object.keys(result).some((name) => name.startsWith('effective'))
  const context = { issued, subject, ...(!isDated && { effectiveDateTime, effectivePeriod }) }
  const given = Object.fromEntries(Object.entries(context).filter(([, value]) => value !== undefined))
  const own = isFromPatient(report) ? { ...result, meta: report.meta } : result
  return { ...given, ...own, ...(isIn('invalid', status) && { status: status as Observation['status'] }) }
}

function resultsOf(container: Entry, report: DiagnosticReport): Entry[] {
  const results = listOf(report.contained).filter((one): one is Observation => one?.resourceType === 'Observation')
  return results.map((result, at) => {
    const resource = withContext(result, report)
    const record = { ...container.record, key: `${container.record.key}#${at}`, data: utf8(JSON.stringify(resource)) }
    return {
      ...entryOf({ record, resource, source: container.source, section: homeOf(resource, 'latest') }),
      container,
    }
  })
}

/** Return an entry, followed by the results that it contains. */
export function withContained(entry: Entry): Entry[] {
  if (entry.resource?.resourceType !== 'DiagnosticReport') return [entry]
  if (!known.has(entry)) known.set(entry, [entry, ...resultsOf(entry, entry.resource)])
  return known.get(entry)!
}
