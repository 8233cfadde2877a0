/**
 * Choose the documents whose allergies, medicines and problems the summary quotes, and what it quotes from them.
 * As in p2pledger/health/fhir/clinical/documents.py. `document-sections.ts` reads them.
 */

import type { Attachment, CodeableConcept } from 'fhir/r4'
import { hasCode, isIn, matches } from './codes'
import type { Entry } from './entries'
import { valuesAt } from './facts'
import { spanOf } from './fhir'
import type { SafeNode } from './html'
import { isFromPatient } from './patient-notes'
import type { Section } from './sections'

const TABLES = { allergies: 'allergySection', medicines: 'medicineSection', problems: 'problemSection' } as const
export const QUOTING = Object.keys(TABLES) as Section[]
/** More than one, because the newest may lack a section. Few, because each file can be an access on the chain. */
const NEWEST_READ = 3

export interface DocumentSection {
  quotedUnder?: Section
  title: string
  narrative: SafeNode[]
  /** Whether it states nothing, so that it does not replace an older document's section. */
  isEmpty: boolean
  /** The records that a FHIR section lists. */
  entries: Entry[]
  /** Whether these are all of its records, so that its narrative would only repeat them. */
  isResolved: boolean
}
export interface DocumentContent {
  title: string
  date: string
  /** Orders the CDA documents of one day. */
  clock?: string
  birthDate: string
  sections: DocumentSection[]
}
export interface Quotation {
  /** The document's entry, with the title and date that the document itself gives. */
  document: Entry
  /** Missing if the document was not read, although it may have this section. */
  section?: DocumentSection
  birthDate?: string
  hasFailed?: boolean
}
/** Null for a document that could not be read. */
export type ContentOf = (entry: Entry) => DocumentContent | null | undefined

export const quotedUnder = (codes: readonly unknown[]): Section | undefined =>
  QUOTING.find((name) => codes.some((code) => isIn(TABLES[name as keyof typeof TABLES], String(code))))

export const mayBeStructured = (mediaType: unknown): boolean =>
  !mediaType || /^[^;]*(xml|json|cda|hl7|octet-stream)/i.test(String(mediaType))

function mayHaveSections({ resource, record }: Entry): boolean {
  if (!resource) return mayBeStructured(record.mediaType)
  const codes = ['section', 'section.section'].flatMap((path) => valuesAt(resource, `${path}.code.coding.code`))
  const files = valuesAt(resource, 'content.attachment') as (Attachment | null)[]
  return !isFromPatient(resource) && (!!quotedUnder(codes) || files.some((one) => mayBeStructured(one?.contentType)))
}

function isSummary({ resource, title, detail }: Entry): boolean {
  if (resource?.resourceType !== 'DocumentReference' && resource?.resourceType !== 'Composition') return false
  const type = { coding: valuesAt(resource, 'type.coding').filter(Boolean) } as CodeableConcept
  return hasCode(type, 'summaryLoinc') || matches('summaryText', `${title} ${detail}`)
}

/** A DocumentReference's own date is only when it was filed. */
const writtenOn = (entry: Entry) => String(valuesAt(entry.resource, 'content.attachment.creation')[0] ?? entry.date)

function byHospital(entries: readonly Entry[], dateOf: (entry: Entry) => string): Entry[][] {
  const timeOf = (one: Entry) => spanOf(dateOf(one))?.[0] ?? -Infinity
  const letters = entries.filter((one) => one.section === 'letters' && one.isCurrent)
  letters.sort((a, b) => timeOf(b) - timeOf(a) || 0)
  return [...Map.groupBy(letters, (one) => one.source.name).values()]
}

/** Return each hospital's newest documents, its newest summary however old that is, and the files that are here already. */
export function documentsToRead(entries: readonly Entry[]): Entry[] {
  return byHospital(entries, writtenOn).flatMap((letters) => {
    const documents = letters.filter(mayHaveSections)
    const summary = documents.find(isSummary)
    return documents.filter((one, at) => at < NEWEST_READ || one === summary || !one.resource)
  })
}

/** Return each hospital's newest statement for a section, and the newest later document that was not read. */
export function quotationsOf(entries: readonly Entry[], section: Section, contentOf: ContentOf): Quotation[] {
  const dateOf = (one: Entry) => contentOf(one)?.date || writtenOn(one)
  const clockOf = (one: Entry) => contentOf(one)?.clock ?? ''
  const latestFirst = entries.toSorted((a, b) => clockOf(b).localeCompare(clockOf(a)))
  return byHospital(latestFirst, dateOf).flatMap((letters) => {
    const found: Quotation[] = []
    for (const entry of letters.filter((one) => mayHaveSections(one) || isSummary(one))) {
      const content = contentOf(entry)
      const document = { ...entry, title: content?.title || entry.title, date: dateOf(entry) }
      const sections = content?.sections.filter((one) => one.quotedUnder === section) ?? []
      const hasFailed = content === null
      if (hasFailed || (!content && found.every((one) => one.section))) found.push({ document, hasFailed })
      found.push(...sections.map((one) => ({ document, section: one, birthDate: content?.birthDate })))
      if (sections.some((one) => !one.isEmpty)) break
    }
    return found
  })
}
