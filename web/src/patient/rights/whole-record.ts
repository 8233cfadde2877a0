/** Fetch every record of a patient from all her hospitals, and say what could not be fetched. */

import { ProofError } from '../../core/errors'
import type { ChartAccess, Reading } from '../chart-access'
import { type Holding } from './fhir-bundle'
import { type Collector } from './gateway-records'
import { rightsWords } from './words'

export interface WholeRecord {
  holdings: Holding[]
  /** Sentences about what is or may be missing. */
  gaps: string[]
}

/** Is told how many more records have arrived. */
type OnFetched = (count: number) => void

/** A source that fails keeps what has arrived, and stops no other. */
async function fetchHospital(readings: readonly Reading[], onFetched: OnFetched): Promise<WholeRecord> {
  const { self, hospital } = readings[0]!
  const { holdings, gaps }: WholeRecord = { holdings: [], gaps: [] }
  const lacks: Collector['lacks'] = (why) => void gaps.push(rightsWords.gaps[why](hospital.name))

  async function collect(work: (collector: Collector) => Promise<void>) {
    const holding: Holding = { hospital: hospital.name, records: [] }
    holdings.push(holding)
    const add: Collector['add'] = (records) => {
      for (const record of records) holding.records.push(record)
      onFetched(records.length)
    }
    await work({ add, lacks }).catch((error) => {
      console.warn(error)
      lacks(error instanceof ProofError ? 'unproven' : holding.records.length ? 'partial' : 'silent')
    })
  }

  const offered = await self.ledger.recordSources(hospital.organisation).catch(() => null)
  if (!offered) lacks('silent')
  for (const { isFiled, download } of readings) {
    if (offered?.vault || isFiled) await collect(download.vault)
    if (offered?.gateway) await collect(download.gateway)
  }
  if (!gaps.length && !holdings.some((one) => one.records.length)) lacks('nothing')
  return { holdings, gaps }
}

export async function fetchWholeRecord(access: ChartAccess, onFetched: OnFetched): Promise<WholeRecord> {
  await access.findHospitals?.()
  const [known, byHospital] = [access.knownGaps(), Map.groupBy(access.readings(), (one) => one.hospital.name)]
  const found = await Promise.all([...byHospital.values()].map((some) => fetchHospital(some, onFetched)))
  return {
    holdings: found.flatMap((one) => one.holdings),
    // A carer learns of a duplicate only by reading.
    gaps: [...new Set([...found.flatMap((one) => one.gaps), ...known, ...access.knownGaps()])],
  }
}
