/** Records that the patient has written herself (p2pledger/custodian/service/patient_notes.py). */

import type { FhirResource } from 'fhir/r4'
import type { Description } from './entries'
import { listOf } from './fhir'
import { clinicalWords } from './words'

const PROVENANCE_CODES = 'http://terminology.hl7.org/CodeSystem/v3-ObservationValue'
/** "Patient reported" and "patient asserted". Other systems use them too. */
const FROM_PATIENT = ['PATRPT', 'PATAST']
const PATIENT_NOTE = '51855-5'
const EXCERPT_CHARACTERS = 240

export function isFromPatient({ meta }: FhirResource): boolean {
  const marks = [...listOf(meta?.tag), ...listOf(meta?.security)]
  return marks.some((one) => one?.system === PROVENANCE_CODES && FROM_PATIENT.includes(one.code ?? ''))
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

/** Mark what comes from the patient. A note's title is ours, so her words appear only as a quotation below it. */
export function withAuthorship(described: Description, resource: FhirResource): Description {
  if (!isFromPatient(resource)) return described
  const badges = [{ text: clinicalWords.fromPatient, tone: 'warning' as const }, ...described.badges]
  const text = noteTextOf(resource)
  if (text === undefined) return { ...described, badges }
  const characters = [...text.replace(/\s+/g, ' ')]
  const excerpt = characters.slice(0, EXCERPT_CHARACTERS).join('') + (characters.length > EXCERPT_CHARACTERS ? '…' : '')
  return { title: clinicalWords.patientNote, detail: `“${excerpt}”`, badges }
}
