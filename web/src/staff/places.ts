/** Where each hospital keeps a patient's chart (p2pledger/portal/staff/chart_locator.py). */

import { type Coverage } from '../clinical/source'
import { fail, hex, unhex } from '../core/bytes'
import { type Value } from '../core/codec'
import { bytes, text } from '../core/rows'
import { type Reader, converse } from './conversation'
import { Declined } from './server'

/** An organisation that may keep records. */
export interface Member {
  id: string
  name: string
}

export type Absence = 'none' | 'doubtful' | 'unlinked' | 'unconnected' | 'closed'

/** A ChartPlace of p2pledger/portal/staff/chart_lookup.py, which explains the fields. */
export interface Place {
  hospital: string
  pid: string | null
  absence: Absence | null
  isInVault: boolean
  gateway: 'own' | 'member' | 'unconnected' | 'silent' | null
  fhirId: string | null
  merged: string[]
  coverage: Record<string, Coverage>
  need: Value
  number: string | null
  patient: object | null
  hasOfflineNote: boolean
  duplicates: string[]
  duplicatesWithNotes: string[]
}

export const isClosed = ({ coverage }: Place): boolean =>
  Object.keys(coverage).length > 0 && Object.values(coverage).every((one) => one === 'none')

/** Find a patient's chart at a hospital. `pid` is her id there, or else the id by which she was found. */
export async function locate(reader: Reader, hospital: string, pid: string, isDuplicate: boolean): Promise<Place> {
  const { persona, purpose, reason, confirmation = null } = reader
  const form = [persona.account, unhex(hospital), unhex(pid), purpose, reason, confirmation, isDuplicate]
  let place: Place | undefined
  for await (const { fields } of converse(reader, 'locate', form)) place = JSON.parse(text(fields[0])) as Place
  return place ?? fail('no answer about the hospital')
}

/** In an emergency, ask every hospital for a national number. Return her ids, and the hospitals that could not say. */
export async function findStranger(reader: Reader, hospitals: readonly Member[], number: string, born: string) {
  const [pids, unasked] = [[] as string[], new Set(hospitals.map((one) => one.name))]
  async function ask({ id, name }: Member) {
    const form = [reader.persona.account, unhex(id), reader.reason, number, born]
    for await (const { fields } of converse(reader, 'find-stranger', form)) {
      if (fields[0]) pids.push(hex(bytes(fields[0])))
      if (fields[1]) unasked.delete(name)
    }
  }
  const failures = (await Promise.allSettled(hospitals.map(ask))).filter((one) => one.status === 'rejected')
  const refusal = failures.find(({ reason }) => reason instanceof Declined && reason.status < 500)
  if (refusal && !pids.length) throw refusal.reason
  return { pids, unasked: [...unasked] }
}

/** The same practitioner without the emergency: what they read needs a permission, and no review. */
export const ordinary = (reader: Reader): Reader => ({ ...reader, purpose: 'TREAT', reason: null })
