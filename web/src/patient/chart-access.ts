/** What `OpenChart.svelte` and the downloads read. A patient and her carer differ only in how they sign a request. */

import { ofDuplicate } from '../clinical/duplicates'
import { type Source, fromVault } from '../clinical/source'
import { type Bytes, equal } from '../core/bytes'
import { isHospital } from '../core/founding'
import type { Wallet } from '../core/keyring'
import type { CopiedBatch, ListedRecord } from '../core/records'
import type { Appointment } from './carers/appointments'
import { carerReading } from './carers/chart-access'
import { type InTurn, takingTurns } from './carers/reading'
import { type OwnChart, openChart } from './chart'
import type { Patient } from './patient.svelte'
import type { Person } from './person.svelte'
import { type Collector, collectWith, exactAnswer } from './rights/gateway-records'
import { type Sender, asPatient } from './rights/sending'
import { rightsWords } from './rights/words'
import { onlineSources, ownGateway, vaultSource } from './sources'

/** The patient's records at one hospital. */
export interface Reading extends Sender {
  mayWrite: boolean
  /** Whether a file from the desk stands in for the vault. */
  isFiled?: boolean
  /** `onClosed` is called if some records are encrypted to a key that the wallet does not have. */
  sources(onClosed: () => void): Source[]
  download: Record<'vault' | 'gateway', (collector: Collector) => Promise<void>>
}

export interface ChartAccess {
  wallet: Wallet
  /** The patient's name, if a carer reads. */
  actingFor?: string
  readings(): Reading[]
  /** Whether a hospital that is not among the readings may have records. */
  lacksHospitals(): boolean
  /** Return sentences about the merged duplicates that are not among the readings. */
  duplicateGaps(): string[]
  /** Return sentences about what else is missing even if every reading succeeds. */
  knownGaps(): string[]
  /** Ask the other members once more whether they know this person. */
  findHospitals?(): Promise<unknown>
}

/** One hospital's records in a file from its desk. */
export interface Filed {
  patient: Patient
  copy: CopiedBatch[]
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

async function collectFromVault(chart: OwnChart, collector: Collector): Promise<void> {
  if (chart.hasClosed) collector.lacks('closed')
  for (const group of groupsOf(chart.listed)) {
    const records = await (await chart.fetch(group))(group)
    collector.add(records.map(fromVault))
    if (records.length < group.length) collector.lacks('partial')
  }
}

function ownReading(patient: Patient, wallet: Wallet, file?: CopiedBatch[]): Reading {
  return {
    ...asPatient(patient),
    mayWrite: true,
    isFiled: Boolean(file),
    sources: (onClosed) =>
      file ? [vaultSource(patient, wallet, onClosed, file)] : onlineSources(patient, wallet, onClosed),
    download: {
      vault: async (collector) => collectFromVault(await openChart(patient, wallet, file), collector),
      gateway: (collector) => collectWith(ownGateway(patient, wallet, exactAnswer), collector),
    },
  }
}

/** Return the duplicates that she has claimed, or none where a file from the desk stands in for the hospital. */
function readableDuplicates(patient: Patient, filed?: Filed): Bytes[] {
  const { status, claimed = [] } = patient.view
  return filed?.patient === patient
    ? []
    : (status?.merged ?? []).filter((pid) => claimed.some((one) => equal(one, pid)))
}

/** Claiming a duplicate has made her its proxy for good (p2pledger/health/enrolment/claims.py). */
function duplicateReading(self: Patient, pid: Bytes, inTurn: InTurn): Reading {
  const terms = { kind: 'attorney', powers: ['read'], toMs: Infinity, isLimited: false } as const
  const checkDuplicates = () => Promise.resolve(true) // Her view has them all.
  const appointment: Appointment = { self, pid, hospital: self.house, checkDuplicates, ...terms }
  const reading = carerReading(appointment, inTurn)
  return { ...reading, sources: (onClosed) => reading.sources(onClosed).map(ofDuplicate) }
}

function knownGaps({ patients, unreached }: Person, filed?: Filed): string[] {
  const { ledger, view } = patients[0]!
  const isKnown = (name: string) => patients.some((one) => one.house.name === name)
  const unconnected = view.members.filter((one) => isHospital(one) && !ledger.hasServer(one.organisation))
  return [
    ...unreached.map((one) => sentences.silent(one.name)),
    ...unconnected.filter((one) => !isKnown(one.name)).map((one) => sentences.unasked(one.name)),
    ...(filed ? [sentences.filed(filed.patient.house.name)] : []),
  ]
}

export function asOwner(person: Person, wallet: Wallet, filed?: Filed): ChartAccess {
  const inTurn = takingTurns()
  return {
    wallet,
    readings: () =>
      person.patients.flatMap((one) => [
        ownReading(one, wallet, filed?.patient === one ? filed.copy : undefined),
        ...readableDuplicates(one, filed).map((pid) => duplicateReading(one, pid, inTurn)),
      ]),
    lacksHospitals: () => person.unreached.length + person.pending.length > 0,
    duplicateGaps: () =>
      person.patients
        .filter((one) => readableDuplicates(one, filed).length < (one.view.status?.merged.length ?? 0))
        .map((one) => sentences.merged(one.house.name)),
    knownGaps: () => knownGaps(person, filed),
    findHospitals: person.findHospitals,
  }
}
