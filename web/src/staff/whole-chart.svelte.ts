/** One patient's chart from every hospital, and what has become of each hospital that is not in it. */

import { Chart } from '../clinical/chart.svelte'
import { type Source } from '../clinical/source'
import { equal } from '../core/bytes'
import { type Value } from '../core/codec'
import { type Reader } from './conversation'
import { type EmergencyNote, openOffline } from './emergency-notes'
import { gatewaySource } from './gateway-source'
import { type Absence, type Member, type Place, locate } from './places'
import { Declined } from './server'
import { VaultSource } from './vault-source'
import { told } from './words'

/** `relayed`: our own gateway asks this hospital. `awaited`: the patient's permission has yet to arrive there. */
export type HospitalState = 'asking' | 'found' | 'failed' | 'relayed' | 'awaited' | Absence

/** The patient's id at a hospital, from her permission or her emergency card, and why it cannot be used yet. */
export interface Link {
  hospitalId: string
  pid: string
  problem?: string | null
}

export class Hospital {
  state = $state<HospitalState>('asking')
  place = $state.raw<Place>()
  link = $state.raw<Link>()
  trouble = $state.raw<unknown>(null)
  need = $state.raw<Value>(null)
  confirmation: string | undefined
  sources: Source[] = []
  /** Counts the attempts to open this hospital, so that the answer to an earlier one is dropped. */
  attempt = 0

  constructor(
    readonly id: string,
    readonly name: string,
  ) {}
}

export class WholeChart {
  readonly chart = new Chart()
  readonly hospitals: readonly Hospital[]
  notes = $state.raw<(EmergencyNote & { hospital: string })[]>([])
  private isClosed = false

  /** `found` is the chart by which the patient was found. */
  constructor(
    readonly reader: Reader,
    readonly found: Place,
    members: readonly Member[],
    links: readonly Link[],
  ) {
    this.hospitals = members.map(({ id, name }) => new Hospital(id, name))
    this.chart.retryOthers = this.retry
    for (const hospital of this.hospitals) {
      const first = hospital.id === found.hospital ? { hospitalId: hospital.id, pid: found.pid! } : undefined
      hospital.link = first ?? links.find((one) => one.hospitalId === hospital.id)
      // Only for our own patients does the server know everything already.
      void this.open(hospital, first && Object.keys(found.coverage).length ? found : undefined)
    }
    this.publish()
  }

  /** The ids under which our organisation has an emergency note that is not shown yet. */
  get offlineNotes(): string[] {
    const places = [this.found, ...this.hospitals.flatMap((one) => one.place ?? [])]
    const pids = places.filter((one) => one.hasOfflineNote).map((one) => one.pid!)
    return this.notes.some((one) => one.content.length) ? [] : pids.filter((one, at) => pids.indexOf(one) === at)
  }

  /** Follow the permissions that a patient gives in the consulting room, which arrive one by one. */
  follow(links: readonly Link[]): void {
    for (const hospital of this.hospitals) {
      const link = links.find((one) => one.hospitalId === hospital.id)
      const isUsable = hospital.link !== undefined && !hospital.link.problem
      if (!link || isUsable || (link.problem && link.problem === hospital.link?.problem)) continue
      hospital.link = link
      void this.open(hospital)
    }
  }

  /** Open a hospital's chart again, with a colleague's second signature. */
  confirm(hospital: Hospital, confirmation: string): Promise<void> {
    hospital.confirmation = confirmation
    return this.open(hospital)
  }

  /** Ask the hospitals again that could not be asked, or had nothing for this reader. */
  retry = async (): Promise<void> => {
    // In an emergency no permission can have changed the answer, and asking needs a fresh second factor.
    const isSettled = this.reader.purpose === 'BTG' && !this.chart.incomplete.length
    const states = isSettled ? [] : ['failed', 'none', 'doubtful', 'unlinked']
    const absent = this.hospitals.filter((one) => states.includes(one.state))
    await Promise.all(absent.map((one) => this.open(one)))
  }

  async openOfflineNotes(organisation: string): Promise<void> {
    const hospital = this.hospitals.find((one) => one.id === organisation)?.name ?? ''
    for (const pid of this.offlineNotes) this.addNote(hospital, await openOffline(this.reader, pid))
  }

  close(): void {
    this.isClosed = true
    this.chart.close()
  }

  private async open(hospital: Hospital, known?: Place): Promise<void> {
    const attempt = ++hospital.attempt
    const isCurrent = () => attempt === hospital.attempt && !this.isClosed
    const reader = { ...this.reader, confirmation: hospital.confirmation }
    hospital.trouble = null
    if (hospital.link?.problem) return this.enter(hospital, 'awaited')
    if (!hospital.link && this.found.merged.includes(hospital.id)) return this.enter(hospital, 'relayed')
    this.enter(hospital, 'asking')
    try {
      const pid = hospital.link?.pid ?? hospital.place?.pid ?? this.found.pid!
      const place = known ?? (await locate(reader, hospital.id, pid))
      if (isCurrent()) this.read(hospital, reader, place)
    } catch (error) {
      if (!isCurrent()) return
      hospital.trouble = error
      this.enter(hospital, 'failed')
    }
  }

  private read(hospital: Hospital, reader: Reader, place: Place): void {
    for (const source of hospital.sources) this.chart.remove(source)
    hospital.place = place
    hospital.need = place.need ?? hospital.need
    hospital.sources = []
    if (place.pid && place.isInVault) {
      const need = (need: Value) => (hospital.need = need)
      const note = (note: EmergencyNote) => this.addNote(hospital.name, note)
      hospital.sources.push(new VaultSource(hospital.name, reader, place.pid, { need, note }))
    }
    if (place.gateway === 'own' || place.gateway === 'member') {
      hospital.sources.push(gatewaySource(reader, hospital.name, place, this.hospitals))
    }
    for (const source of hospital.sources) void this.chart.add(source)
    if (place.gateway === 'silent') hospital.trouble = new Declined(503, told.charts.gatewaySilent.replace(/\.$/, ''))
    this.enter(hospital, hospital.trouble ? 'failed' : (place.absence ?? 'found'))
  }

  private addNote(hospital: string, note: EmergencyNote): void {
    const others = this.notes.filter((one) => one.content.length || one.hospital !== hospital)
    const isKnown = note.content.length > 0 && others.some((one) => equal(one.content, note.content))
    this.notes = isKnown ? others : [...others, { ...note, hospital }].sort((a, b) => b.madeMs - a.madeMs)
  }

  private enter(hospital: Hospital, state: HospitalState): void {
    hospital.state = state
    this.publish()
  }

  /** Tell the chart what it lacks, so that no section claims that nothing is recorded. */
  private publish(): void {
    const inState = (state: HospitalState) => this.hospitals.filter((one) => one.state === state).map((one) => one.name)
    this.chart.pending = inState('asking')
    this.chart.unreached = inState('failed')
    this.chart.lacksSources = this.hospitals.some(
      (one) => one.state !== 'found' || one.place?.gateway === 'unconnected',
    )
  }
}
