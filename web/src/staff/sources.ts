/** Find a practitioner's patient (p2pledger/portal/staff/chart_lookup.py). */

import { type Json, identityOf } from '../clinical/fhir'
import { type Get, nextOf, readAnswer, resourcesOf } from '../clinical/gateway'
import { hex } from '../core/bytes'
import { type Reader } from './conversation'
import { type Member, type Place, findStranger } from './places'
import { Declined, ask, post } from './server'
import { type Link } from './whole-chart.svelte'
import { told } from './words'

/** Searching for `key` finds exactly this patient. */
export interface Match { key: string; number: string | null; patient: Json; aliases?: string[] }
export interface Found { exact: Place | null; hospitals?: Member[]; links?: Link[]; matches: Match[]; isComplete: boolean; isGatewaySilent?: boolean; unasked?: string[] }

const MATCHES_MAX = 20
const callOf = ({ persona, purpose, reason, confirmation }: Reader) => ({ account: hex(persona.account), purpose, reason, confirmation })

export const ownGateway = (reader: Reader): Get => async (target) => {
  const answer = await post('gateway', { ...callOf(reader), target })
  return readAnswer(new Uint8Array(await answer.arrayBuffer()))
}

/** Find a patient by number or id, or list those who match a name and perhaps a date of birth. */
export async function findPatient(reader: Reader, typed: string): Promise<Found> {
  if (/^[0-9a-f]{32}(,[0-9a-f]{32})+$/i.test(typed.trim())) return findCard(reader, typed.trim().split(','))
  const text = typed.trim().replace(/(?<=^|[\s,])(\d\d?)\.(\d\d?)\.(\d{4})(?=$|[\s,])/, (_, day, month, year) => `${year}-${month.padStart(2, '0')}-${day.padStart(2, '0')}`)
  const found = await ask<Found & { gatewaySystem: string | null }>('find-patient', { ...callOf(reader), text })
  const [, number, born] = /^(.*\d.*?)[\s,]+(\d{4}-\d\d-\d\d)$/.exec(text) ?? []
  if (number && born && reader.purpose === 'BTG' && !found.exact && !found.matches.length) {
    const { pids, unasked } = await findStranger(reader, found.hospitals ?? [], number, born)
    return pids.length ? findCard(reader, pids) : { ...found, unasked }
  }
  if (found.exact || found.gatewaySystem === null) return found

  const escaped = (value: string) => encodeURIComponent(value.replace(/[\\,$]/g, '\\$&'))
  const isDate = (word: string) => /^\d{4}-\d\d-\d\d$/.test(word)
  const isNumber = /\d/.test(text) && !/\p{L}[\s,]|[\s,]\p{L}/u.test(text) && !isDate(text)
  const query = isNumber ? `identifier=${escaped(text)}` : text.split(/[\s,]+/).map((word) => `${isDate(word) || /^\d{4}$/.test(word) ? 'birthdate' : 'name'}=${escaped(word)}`).join('&')
  // The gateway breaks the glass for one patient, never for everybody who has some name.
  const asker = reader.reason !== null && !isNumber ? { ...reader, purpose: 'TREAT', reason: null } : reader
  const { status, body } = await ownGateway(asker)(`Patient?${query}&_count=${MATCHES_MAX}`).catch((error) => (found.matches.length ? { status: 503, body: null } : Promise.reject(error)))
  const hasFailed = status !== 200 && status !== 403
  if (hasFailed && found.matches.length) return { ...found, isGatewaySilent: true }
  if (hasFailed) throw new Declined(status, told.charts.searchFailed(String(body?.issue?.[0]?.details?.text ?? status).replace(/\.$/, '')))
  const resources = resourcesOf(body)
  const matches = resources.filter((one) => one.resourceType === 'Patient').map((patient) => ({ key: `${found.gatewaySystem}|${patient.id}`, number: identityOf(patient).number, patient }))
  const further = found.matches.filter((one) => !matches.some(({ key }) => one.aliases?.includes(key)))
  return { exact: null, matches: [...matches, ...further], isComplete: found.isComplete && !nextOf(body) && matches.length === resources.length }
}

/** Find the charts on an emergency card, whose QR code has the patient's ids at all of her hospitals. */
async function findCard(reader: Reader, pids: string[]): Promise<Found> {
  const all = await Promise.all(pids.map((text) => ask<Found>('find-patient', { ...callOf(reader), text })))
  const unknown = all.find((one) => !one.exact)
  const links = all.flatMap(({ exact }) => (exact ? { hospitalId: exact.hospital, pid: exact.pid! } : []))
  const hospitals = [...new Map(all.flatMap((one) => one.hospitals ?? []).map((one) => [one.id, one])).values()]
  return unknown ?? { ...(all.find((one) => one.exact!.number) ?? all[0]!), hospitals, links }
}
