/** Records that the patient or her proxy has written (p2pledger/custodian/patient_rights/notes.py). */

import type { FhirResource } from 'fhir/r4'
import { type Bytes, unhex } from '../core/bytes'
import type { Description } from './entries'
import { listOf } from './fhir'
import { clinicalWords } from './words'

const PROVENANCE_CODES = 'http://terminology.hl7.org/CodeSystem/v3-ObservationValue'
/** "Patient reported" and "patient asserted". Other systems use them too. */
const FROM_PATIENT = ['PATRPT', 'PATAST']
/** The same for a "substitute decision maker". */
const FROM_PROXY = ['SDMRPT', 'SDMAST']
const PROXY_IDS = 'urn:p2pledger:proxy'
const PATIENT_NOTE = '51855-5'
const EXCERPT_CHARACTERS = 240

function hasMark({ meta }: FhirResource, codes: readonly string[]): boolean {
  const marks = [...listOf(meta?.tag), ...listOf(meta?.security)]
  return marks.some((one) => one?.system === PROVENANCE_CODES && codes.includes(one.code ?? ''))
}

/** Whether a record comes from the patient or her proxy, rather than from a clinician. */
export const isFromPatient = (resource: FhirResource): boolean => hasMark(resource, [...FROM_PATIENT, ...FROM_PROXY])

/** Return the id of the proxy who wrote a note in the portal. Only the vault service gives out these record ids. */
export function proxyIdOf(resource: FhirResource | null): Bytes | undefined {
  if (resource?.resourceType !== 'DocumentReference' || !String(resource.id).includes('proxy-note-')) return undefined
  const { system, value = '' } = resource.author?.[0]?.identifier ?? {}
  return system === PROXY_IDS && /^[0-9a-f]{32}$/.test(value) ? unhex(value) : undefined
}

/** Return the patient's words without the heading that says whose they are, or undefined for any other record. */
export function noteTextOf(resource: FhirResource | null): string | undefined {
  if (resource?.resourceType !== 'DocumentReference' || !isFromPatient(resource)) return undefined
  const { contentType, data, title } = resource.content?.[0]?.attachment ?? {}
  const isNote = listOf(resource.type?.coding).some((one) => one?.code === PATIENT_NOTE)
  if (!isNote || contentType !== 'text/plain;charset=utf-8' || !data || /[^\w+/=]/.test(data)) return undefined
  const text = new TextDecoder().decode(Uint8Array.from(atob(data), (one) => one.charCodeAt(0)))
  return text.startsWith(`${title}\n\n`) ? text.slice(`${title}\n\n`.length) : text
}

/** Return a record's title, which says so if the record comes from the patient or her proxy. */
export function attributedTitle({ title, resource }: { title: string; resource: FhirResource | null }): string {
  if (!resource || !isFromPatient(resource)) return title
  return `${title} (${hasMark(resource, FROM_PATIENT) ? clinicalWords.fromPatient : clinicalWords.fromProxy})`
}

/** Mark what comes from the patient. A note's title is ours, so her words appear only as a quotation below it. */
export function withAuthorship(described: Description, resource: FhirResource): Description {
  if (!isFromPatient(resource)) return described
  const isByProxy = !hasMark(resource, FROM_PATIENT)
  const label = isByProxy ? clinicalWords.fromProxy : clinicalWords.fromPatient
  const badges = [{ text: label, tone: 'warning' as const }, ...described.badges]
  const text = noteTextOf(resource)
  if (text === undefined) return { ...described, badges }
  const characters = [...text.replace(/\s+/g, ' ')]
  const excerpt = characters.slice(0, EXCERPT_CHARACTERS).join('') + (characters.length > EXCERPT_CHARACTERS ? '…' : '')
  return { title: isByProxy ? clinicalWords.proxyNote : clinicalWords.patientNote, detail: `“${excerpt}”`, badges }
}
