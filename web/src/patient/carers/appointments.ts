/** The carer's side: for whom she acts, and what she may do for each (p2pledger/health/wire/patient_api.py). */

import { type Bytes, equal, fail, hex, random } from '../../core/bytes'
import { type CarePlace, type Power } from '../../core/care-links'
import { TooMuch } from '../../core/errors'
import { type Member } from '../../core/founding'
import { type Persona } from '../../core/keyring'
import { capped } from '../../core/rows'
import * as wire from '../../core/wire/carers'
import { keep, kept } from '../../keep'
import { memberOf } from '../../names'
import { type Patient } from '../patient.svelte'
import { type Person } from '../person.svelte'

/** Each page covers 256 appointments. */
const PAGES_MAX = 40

/** Somebody whom the carer has given a name. The chain knows only an unrelated id at each of their hospitals. */
export interface CaredFor {
  id: string
  name: string
  pids: readonly Bytes[]
}

/** As a node says. That only decides what the screens offer: the chain checks each action. */
export interface Appointment {
  /** The carer's own identity that was appointed. */
  self: Patient
  pid: Bytes
  hospital: Member
  kind: wire.Appointment['kind']
  powers: readonly Power[]
  toMs: number
  isLimited: boolean
  /** Is called when a reading sees a sign of a merged duplicate. Resolves to whether the chart accounts for all. */
  checkDuplicates?: () => Promise<boolean>
}

export interface Appointments {
  found: Appointment[]
  /** The carer's own hospitals through which nothing could be asked. */
  unreached: string[]
}

function readAppointment(self: Patient, { pid, custodian, kind, powers, validToMs, isLimited }: wire.Appointment) {
  const hospital = memberOf(self.view.members, custodian) ?? fail('an unknown hospital')
  return { self, pid, hospital, kind, powers, toMs: capped(validToMs), isLimited }
}

function appointmentsOf(self: Patient): Promise<Appointment[]> {
  return self.ledger.ask(self.persona, async (session) => {
    const found: Appointment[] = []
    let start: Bytes | null = null
    for (let page = 0; page < PAGES_MAX; page++) {
      const reply: wire.AppointmentsReply = await session.ask('appointments', wire.decodeAppointmentsReply, start)
      found.push(...reply.appointments.map((one) => readAppointment(self, one)))
      start = reply.rest
      if (!start) return found
    }
    throw new TooMuch('more appointments than a browser holds')
  })
}

/** Ask under each of the carer's own identities. Throws if none gets an answer. */
export async function fetchAppointments(person: Person): Promise<Appointments> {
  await person.findHospitals()
  const selves = person.patients
  const answers = await Promise.allSettled(selves.map(appointmentsOf))
  const failures = answers.filter((one) => one.status === 'rejected')
  if (failures.length === answers.length) throw failures[0]!.reason
  const all = answers.flatMap((one) => (one.status === 'fulfilled' ? one.value : []))
  const silent = selves.filter((_, at) => answers[at]!.status === 'rejected').map((one) => one.house)
  return { found: all, unreached: [...silent, ...person.unreached].map((one) => one.name) }
}

export const isFor = (person: CaredFor, { pid }: { pid: Bytes }): boolean => person.pids.some((one) => equal(one, pid))

/** Return those with a power, one for each record. She can be appointed under several of her own identities. */
export function withPower(appointments: readonly Appointment[], power: Power): Appointment[] {
  const able = appointments.filter((one) => one.powers.includes(power)).sort((a, b) => +a.isLimited - +b.isLimited)
  return able.filter((one, at) => able.findIndex((other) => equal(other.pid, one.pid)) === at)
}

/** The carer's key with the patient's id and hospital, for the hospital's vault and for consent cards. */
export const personaFor = ({ self, pid, hospital }: Appointment): Persona => ({
  ...self.persona,
  did: pid,
  organisation: hospital.organisation,
})

export const caredFor = async (): Promise<CaredFor[]> => (await kept('caredFor')) ?? []

/**
 * Remember whose records these are. Only the same name keeps the other records that were listed with one of them, so
 * that a link cannot put a stranger's record among somebody else's.
 */
export async function remember(name: string, places: readonly Pick<CarePlace, 'pid'>[]): Promise<CaredFor> {
  const [people, pids] = [await caredFor(), places.map((one) => one.pid)]
  const same = people.find((one) => one.name === name && places.some((place) => isFor(one, place)))
  const without = (one: CaredFor) => one.pids.filter((pid) => !pids.some((other) => equal(other, pid)))
  const person = { id: same?.id ?? hex(random(8)), name, pids: [...(same ? without(same) : []), ...pids] }
  const others = people.filter((one) => one !== same).map((one) => ({ ...one, pids: without(one) }))
  await keep('caredFor', [...others.filter((one) => one.pids.length), person])
  return person
}

export async function forgetPerson({ id }: CaredFor): Promise<void> {
  const others = (await caredFor()).filter((one) => one.id !== id)
  await keep('caredFor', others)
}

/** The place in the address bar says for whom she acts, so that a reload or a second tab cannot change it. */
export const placeFor = ({ id }: CaredFor, ...screen: string[]): string => `for=${[id, ...screen].join('.')}`
