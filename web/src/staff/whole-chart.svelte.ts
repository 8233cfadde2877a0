/** One patient's chart from every hospital, and what has become of each hospital that is not in it. */

import { Chart } from '../clinical/chart.svelte'
import { ofDuplicate } from '../clinical/duplicates'
import { type Source } from '../clinical/source'
import { equal } from '../core/bytes'
import { type Value } from '../core/codec'
import { type Reader } from './conversation'
import { type EmergencyNote, openOffline } from './emergency-notes'
import { gatewaySource } from './gateway-source'
import { type Absence, type Member, type Place, isClosed, locate } from './places'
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

/** An emergency note, and where it was left. */
interface FiledNote extends EmergencyNote {
  hospital: string
  pid: string
}

/** What one hospital keeps under one of the patient's ids. */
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
  /** The identities that the hospital has merged with this one. Each is decided and logged by itself. */
  duplicates = $state.raw<readonly Hospital[]>([])

  /** For a duplicate, `original` is the identity by which it was found. */
  constructor(
    readonly id: string,
    readonly name: string,
    readonly original?: Hospital,
  ) {}
}

/**
 * Our own gateway adds the duplicates' records by itself, so it is asked under only one of the ids. That does not hold
 * for a request with a second signature, which the colleague has given for one id.
 */
function withoutRepeatedGateway(duplicate: Hospital, place: Place): Place {
  const others = [duplicate.original!, ...duplicate.original!.duplicates].filter((one) => one !== duplicate)
  const isAsked = others.some(
    (one) => one.place?.gateway === place.gateway && !isClosed(one.place) && !one.confirmation,
  )
  const isOurs = place.gateway === 'own' || place.gateway === 'silent'
  return isOurs && isAsked ? { ...place, gateway: null, need: null } : place
}

export class WholeChart {
  readonly chart = new Chart()
  readonly hospitals: readonly Hospital[]
  private notes = $state.raw<FiledNote[]>([])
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

  /** The hospitals, each followed by its duplicates. */
  get identities(): Hospital[] {
    return this.hospitals.flatMap((one) => [one, ...one.duplicates])
  }

  /** The notes to show, newest first, and each text or failure once. */
  get shownNotes(): FiledNote[] {
    const isSame = (a: FiledNote, b: FiledNote) =>
      equal(a.content, b.content) && (a.content.length || a.hospital === b.hospital)
    return this.notes.filter((one, at) => this.notes.findIndex((other) => isSame(one, other)) === at)
  }

  /** The ids under which our organisation has an emergency note that is not shown yet. */
  get offlineNotes(): string[] {
    const places = [this.found, ...this.identities.flatMap((one) => one.place ?? [])]
    const pids = places.flatMap((one) => [...(one.hasOfflineNote ? [one.pid!] : []), ...one.duplicatesWithNotes])
    const opened = this.notes.filter((one) => one.content.length).map((one) => one.pid)
    // She sends the same note to all of her hospitals, but a duplicate's note is another one.
    if (opened.length && !places.some((one) => one.duplicates.length)) return []
    return pids.filter((one, at) => pids.indexOf(one) === at && !opened.includes(one))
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
  async confirm(hospital: Hospital, confirmation: string): Promise<void> {
    hospital.confirmation = confirmation
    await this.open(hospital)
    if (hospital.place?.gateway !== 'own') return
    const { duplicates } = hospital.original ?? hospital
    const uncovered = duplicates.filter((one) => one.state === 'found' && !one.place?.gateway)
    await Promise.all(uncovered.map((one) => this.open(one)))
  }

  /** Ask the hospitals again that could not be asked, or had nothing for this reader. */
  retry = async (): Promise<void> => {
    // In an emergency no permission can have changed the answer, and asking needs a fresh second factor.
    const isSettled = this.reader.purpose === 'BTG' && !this.chart.incomplete.length
    const states = isSettled ? [] : ['failed', 'none', 'doubtful', 'unlinked', 'closed']
    const absent = this.identities.filter((one) => states.includes(one.state))
    await Promise.all(absent.map((one) => this.open(one)))
  }

  async openOfflineNotes(organisation: string): Promise<void> {
    const hospital = this.hospitals.find((one) => one.id === organisation)?.name ?? ''
    for (const pid of this.offlineNotes) this.addNote(hospital, pid, await openOffline(this.reader, pid))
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
      const place = known ?? (await locate(reader, hospital.id, pid, hospital.original !== undefined))
      if (!isCurrent()) return
      this.read(hospital, reader, hospital.original ? withoutRepeatedGateway(hospital, place) : place)
      if (!hospital.original) this.openDuplicates(hospital, place.duplicates)
    } catch (error) {
      if (!isCurrent()) return
      hospital.trouble = error
      this.enter(hospital, 'failed')
    }
  }

  /** Read these duplicates too. One that is already open stays as it is, unless it may now repeat the original. */
  private openDuplicates(original: Hospital, pids: readonly string[]): void {
    const before = original.duplicates
    original.duplicates = pids.map((pid) => {
      const duplicate =
        before.find((one) => one.link?.pid === pid) ?? new Hospital(original.id, original.name, original)
      duplicate.link = { hospitalId: original.id, pid }
      return duplicate
    })
    for (const separated of before.filter((one) => !original.duplicates.includes(one))) {
      separated.attempt++
      for (const source of separated.sources) this.chart.remove(source)
    }
    for (const one of original.duplicates) {
      if (!before.includes(one) || one.place?.gateway === 'own') void this.open(one)
    }
    this.publish()
  }

  private read(hospital: Hospital, reader: Reader, place: Place): void {
    for (const source of hospital.sources) this.chart.remove(source)
    hospital.place = place
    hospital.need = place.need ?? hospital.need
    hospital.sources = []
    if (place.pid && place.isInVault) {
      const need = (need: Value) => (hospital.need = need)
      const note = (note: EmergencyNote) => this.addNote(hospital.name, place.pid!, note)
      hospital.sources.push(new VaultSource(hospital.name, reader, place.pid, { need, note }))
    }
    if (place.gateway === 'own' || place.gateway === 'member') {
      hospital.sources.push(gatewaySource(reader, hospital.name, place, this.hospitals))
    }
    if (hospital.original) hospital.sources = hospital.sources.map(ofDuplicate)
    for (const source of hospital.sources) void this.chart.add(source)
    if (place.gateway === 'silent') hospital.trouble = new Declined(503, told.charts.gatewaySilent.replace(/\.$/, ''))
    this.enter(hospital, hospital.trouble ? 'failed' : (place.absence ?? 'found'))
  }

  private addNote(hospital: string, pid: string, note: EmergencyNote): void {
    const isOutdated = (one: FiledNote) =>
      one.pid === pid && (one.content.length ? equal(one.content, note.content) : one.hospital === hospital)
    const others = this.notes.filter((one) => !isOutdated(one))
    this.notes = [...others, { ...note, hospital, pid }].sort((a, b) => b.madeMs - a.madeMs)
  }

  private enter(hospital: Hospital, state: HospitalState): void {
    hospital.state = state
    this.publish()
  }

  /** Tell the chart what it lacks, so that no section claims that nothing is recorded. */
  private publish(): void {
    const inState = (state: HospitalState) =>
      this.hospitals
        .filter((hospital) => [hospital, ...hospital.duplicates].some((one) => one.state === state))
        .map((one) => one.name)
    this.chart.pending = inState('asking')
    this.chart.unreached = inState('failed')
    this.chart.lacksSources = this.identities.some(
      (one) => one.state !== 'found' || one.place?.gateway === 'unconnected',
    )
  }
}
