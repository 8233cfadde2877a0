/** Fetch every record of a patient from all her hospitals, and say what could not be fetched. */

import { fromVault } from '../../clinical/source'
import { ProofError } from '../../core/errors'
import { isHospital } from '../../core/founding'
import { type Wallet } from '../../core/keyring'
import { type CopiedBatch, type ListedRecord } from '../../core/records'
import { openChart } from '../chart'
import { type Patient } from '../patient.svelte'
import { type Person } from '../person.svelte'
import { askGateway } from '../sources'
import { type Holding } from './fhir-bundle'
import { type Collector, collectFromGateway } from './gateway-records'
import { rightsWords } from './words'

/** A person whose wallet is open. */
export interface Unlocked {
  person: Person
  wallet: Wallet
  /** One hospital's records in a file from its desk. */
  filed?: { patient: Patient; copy: CopiedBatch[] }
  /** The hospitals at which the summary has met records that none of the wallet's keys opens. */
  closed: readonly Patient[]
}

export interface WholeRecord {
  holdings: Holding[]
  /** Sentences about what is or may be missing. */
  gaps: string[]
}

/** Where the patient's or her carer's files come from. */
export interface Downloads {
  /** `onFetched` is told how many more records have arrived. */
  fetchWholeRecord(onFetched: (count: number) => void): Promise<WholeRecord>
  /** Ask the other members once more whether they know this person. */
  findHospitals?(): Promise<unknown>
  /** Return sentences about what the open chart lacks without knowing it. */
  knownGaps(): string[]
}

const GROUP_BYTES = 16 * 2 ** 20
const GROUP_RECORDS = 500
const sentences = rightsWords.gaps

/** Divide records into downloads that a phone can hold twice, encrypted and decrypted. */
function* groupsOf(listed: readonly ListedRecord[]): Generator<ListedRecord[]> {
  let group: ListedRecord[] = []
  let bytes = 0
  for (const record of listed) {
    group.push(record)
    bytes += record.size
    if (bytes < GROUP_BYTES && group.length < GROUP_RECORDS) continue
    yield group
    group = []
    bytes = 0
  }
  if (group.length) yield group
}

async function collectFromVault(patient: Patient, { wallet, filed }: Unlocked, collector: Collector): Promise<void> {
  const chart = await openChart(patient, wallet, filed?.patient === patient ? filed.copy : undefined)
  if (chart.hasClosed) collector.lacks('closed')
  for (const group of groupsOf(chart.listed)) {
    const records = await (await chart.fetch(group))(group)
    collector.add(records.map(fromVault))
    if (records.length < group.length) collector.lacks('partial')
  }
}

/** Return sentences about what a hospital's records lack even if it answers. */
function knownGapsAt(patient: Patient, { filed, closed }: Unlocked): string[] {
  const reasons = {
    filed: filed?.patient === patient,
    closed: closed.includes(patient),
    merged: Boolean(patient.view.status?.merged.length),
  }
  const names = Object.keys(reasons) as (keyof typeof reasons)[]
  return names.filter((why) => reasons[why]).map((why) => sentences[why](patient.house.name))
}

/** Gathers one hospital's records from its sources. A source that fails keeps what has arrived, and stops no other. */
export function gathering(hospital: string, onFetched: (count: number) => void) {
  const { holdings, gaps }: WholeRecord = { holdings: [], gaps: [] }
  const lacks: Collector['lacks'] = (why) => void gaps.push(sentences[why](hospital))

  async function collect(work: (collector: Collector) => Promise<void>) {
    const holding: Holding = { hospital, records: [] }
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

  return { holdings, gaps, lacks, collect }
}

async function fetchHospital(patient: Patient, unlocked: Unlocked, onFetched: (count: number) => void) {
  const { holdings, gaps, lacks, collect } = gathering(patient.house.name, onFetched)
  const isFiled = unlocked.filed?.patient === patient
  const offered = await patient.ledger.recordSources(patient.persona.organisation).catch(() => null)
  if (!offered) lacks('silent')
  gaps.push(...knownGapsAt(patient, unlocked))
  if (offered?.vault || isFiled) await collect((collector) => collectFromVault(patient, unlocked, collector))
  if (offered?.gateway)
    await collect((collector) =>
      collectFromGateway((target) => askGateway(patient, unlocked.wallet, target), collector),
    )
  if (!gaps.length && !holdings.some((one) => one.records.length)) lacks('nothing')
  return { holdings, gaps }
}

/** Return a sentence about each member that has not said whether it knows this person. */
function unaskedHospitals(person: Person): string[] {
  const { ledger, view } = person.patients[0]!
  const isKnown = (name: string) => person.patients.some((one) => one.house.name === name)
  const unconnected = view.members.filter((one) => isHospital(one) && !ledger.hasServer(one.organisation))
  return [
    ...person.unreached.map((one) => sentences.silent(one.name)),
    ...unconnected.filter((one) => !isKnown(one.name)).map((one) => sentences.unasked(one.name)),
  ]
}

async function fetchWholeRecord(unlocked: Unlocked, onFetched: (count: number) => void): Promise<WholeRecord> {
  await unlocked.person.findHospitals()
  const unasked = unaskedHospitals(unlocked.person)
  const found = await Promise.all(unlocked.person.patients.map((one) => fetchHospital(one, unlocked, onFetched)))
  return {
    holdings: found.flatMap((one) => one.holdings),
    gaps: [...new Set([...found.flatMap((one) => one.gaps), ...unasked])],
  }
}

/** `unlocked` is called anew each time, because loading the chart finds out more. */
export const ownDownloads = (unlocked: () => Unlocked): Downloads => ({
  fetchWholeRecord: (onFetched) => fetchWholeRecord(unlocked(), onFetched),
  findHospitals: () => unlocked().person.findHospitals(),
  knownGaps: () => [
    ...unaskedHospitals(unlocked().person),
    ...unlocked().person.patients.flatMap((one) => knownGapsAt(one, unlocked())),
  ],
})
