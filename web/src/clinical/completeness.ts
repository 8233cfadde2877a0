/** Say whether a section is complete, given that some of its records are loaded with another. */

import type { Chart, SectionStatus } from './chart.svelte'
import { QUOTING } from './documents'
import type { Section } from './sections'

export interface Completeness extends SectionStatus {
  /** The sections that have more to load for this one. */
  unfinished: Section[]
  /** Whether a test may be missing altogether, and not just its earlier values. */
  mayLackTests: boolean
}

const WORST_FIRST = ['loading', 'failed', 'notLoaded', 'notCovered', 'noneVisible', 'noneRecorded'] as const
/** A pregnancy or a pacemaker can be recorded as a problem, and a forbidden drug as a prescription. */
const WITH_ALERTS: Section[] = ['alerts', 'problems', 'medicines', 'latest']

/** Nothing is "recorded" only if all letters are known, and no document has, or may have, this section. */
function withDocuments(chart: Chart, section: Section): Completeness {
  const [own, letters] = [chart.status(section), chart.status('letters')]
  const isLoading = own.isLoading || letters.isLoading || chart.isReadingDocuments
  const lackingProducts = section === 'medicines' ? chart.status('drugs').failed : [] // They name what is prescribed.
  const failed = [...new Set([...own.failed, ...letters.failed, ...lackingProducts])]
  const mayBeElsewhere = letters.emptiness !== 'noneRecorded' || chart.quotations(section).length > 0
  const reasons = [
    own.emptiness,
    isLoading && 'loading',
    failed.length > 0 && 'failed',
    mayBeElsewhere && 'noneVisible',
  ]
  const emptiness = WORST_FIRST.find((reason) => reasons.includes(reason))!
  return { ...own, isLoading, failed, emptiness, unfinished: [section], mayLackTests: false }
}

export function completenessOf(chart: Chart, section: Section): Completeness {
  if (QUOTING.includes(section)) return withDocuments(chart, section)
  if (section !== 'alerts') {
    const [own, latest] = [chart.status(section), chart.status('latest')]
    const dependsOnLatest = (section === 'results' || section === 'vitals') && own.hasMore
    return {
      ...own,
      isLoading: own.isLoading || (dependsOnLatest && latest.isLoading),
      unfinished: dependsOnLatest ? ['latest', section] : [section],
      mayLackTests: dependsOnLatest && (latest.hasMore || latest.failed.length > 0),
    }
  }
  const all = WITH_ALERTS.map((one) => chart.status(one))
  const failed = [...new Set([...all, chart.status('results')].flatMap((one) => one.failed))]
  const mayBeQuoted = chart.quotations('problems').length > 0
  const reasons = [...all.map((one) => one.emptiness), failed.length > 0 && 'failed', mayBeQuoted && 'noneVisible']
  return {
    ...all[0]!,
    isLoading: all.some((one) => one.isLoading),
    hasMore: all.some((one) => one.hasMore),
    failed,
    emptiness: WORST_FIRST.find((reason) => reasons.includes(reason))!,
    isUncovered: all.some((one) => one.isUncovered),
    unfinished: WITH_ALERTS,
    mayLackTests: false,
  }
}
