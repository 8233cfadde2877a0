/**
 * Read the sections of a CDA or FHIR document. As in p2pledger/health/fhir/clinical/document_sections.py.
 *
 * A CDA section is quoted, and never converted: several vendors mark every coded medicine as completed, taken or not.
 */

import type { Bundle, Composition, CompositionSection, FhirResource, Reference } from 'fhir/r4'
import { utf8 } from '../core/bytes'
import { type Content, attachmentsOf, textOf } from './attachments'
import type { CdaSection } from './cda'
import { isIn, matches } from './codes'
import { type DocumentContent, type DocumentSection, mayBeStructured, quotedUnder } from './documents'
import { type Entry, entriesOf, idOf } from './entries'
import { valuesAt } from './facts'
import { codesOf, conceptText, listOf } from './fhir'
import type { SafeNode } from './html'
import type { Section } from './sections'
import { isFromAnotherServer } from './source'
import { clinicalWords } from './words'

type Resolve = (reference?: Reference) => Entry | undefined
const { omitted } = clinicalWords.letter

const plainText = (nodes: readonly SafeNode[]): string =>
  nodes.map((one) => (typeof one === 'string' ? one : plainText(one.children))).join('')

/** Version 1 of the IPS says "no information" with an entry. */
const saysNothing = ({ resource }: Entry) =>
  ['code', 'medicationCodeableConcept']
    .flatMap((path) => valuesAt(resource, `${path}.coding.code`))
    .some((code) => isIn('noInformation', String(code)))

function narrativeOf({ narrative, sections }: CdaSection): SafeNode[] {
  const heading = (title: string) => ({ tag: 'div', children: [{ tag: 'b', children: [title] }] })
  return [...narrative, ...sections.flatMap((one) => [heading(one.title), ...narrativeOf(one)])]
}

function ofCda(section: CdaSection): DocumentSection[] {
  const [under, narrative] = [quotedUnder([section.code]), narrativeOf(section)]
  if (!under) return section.sections.flatMap(ofCda)
  const isEmpty = section.isUnknown || !narrative.length || matches('noInformationText', plainText(narrative))
  return [{ quotedUnder: under, title: section.title, narrative, isEmpty, entries: [], isResolved: false }]
}

async function ofComposition(composition: Composition, resolve: Resolve): Promise<DocumentContent> {
  const { safeTree } = await import('./html')
  function read(section: CompositionSection, inherited?: Section): DocumentSection[] {
    const [listed, reason, div] = [listOf(section.entry), conceptText(section.emptyReason), section.text?.div]
    const entries = listed.flatMap((one) => resolve(one) ?? [])
    const isBlank = reason ? !codesOf(section.emptyReason).includes('nilknown') : !div
    const own = {
      quotedUnder: inherited ?? quotedUnder(codesOf(section.code)),
      title: section.title ?? '',
      narrative: div ? safeTree(div, omitted) : reason ? [clinicalWords.documents.empty(reason)] : [],
      isEmpty: listed.length ? entries.filter(saysNothing).length === listed.length : isBlank,
      entries: [...new Set(entries)],
      isResolved: listed.length > 0 && entries.length === listed.length,
    }
    return [own, ...listOf(section.section).flatMap((one) => read(one, own.quotedUnder))]
  }
  const patient = resolve(composition.subject)?.resource
  return {
    title: String(composition.title ?? ''),
    date: String(composition.date ?? ''),
    birthDate: String((patient?.resourceType === 'Patient' && patient.birthDate) || ''),
    sections: listOf(composition.section).flatMap((one) => read(one)),
  }
}

/** Give each record of a Bundle an id by its position, because a full URL need not end in its record's id. */
function unpacked(bundle: Bundle): FhirResource[] {
  const entries = listOf(bundle.entry).filter((one) => one.resource)
  const names = new Map<unknown, string>()
  for (const [at, { fullUrl, resource }] of entries.entries()) {
    const { resourceType: type, id } = resource!
    names.set(`${type}/${id}`, `${type}/entry_${at}`).set(fullUrl, `${type}/entry_${at}`)
  }
  const renamed = (key: string, value: unknown) => (key === 'reference' && names.get(value)) || value
  return entries.map(({ resource }, at) => JSON.parse(JSON.stringify({ ...resource, id: `entry_${at}` }), renamed))
}

function among(entries: readonly Entry[], document: Entry): Resolve {
  const byId = Map.groupBy(entries, (one) => one.resource?.id ?? one.record.stored?.origin?.name)
  return ({ reference = '' } = {}) => {
    const name = document.record.stored?.origin?.links.get(reference) ?? reference
    const isMeant = ({ resource, record }: Entry) =>
      (name.startsWith('urn:') || name.split('/').includes(resource?.resourceType ?? '?')) &&
      !isFromAnotherServer(record, reference, document.record)
    const found = byId.get(idOf(name))?.filter(isMeant)
    return found?.length === 1 ? found[0] : undefined
  }
}

/** Read a FHIR document that is stored as the file of `container`. Null for another file. Throws if it is malformed. */
export async function readFhirFile(file: Content, container: Entry): Promise<DocumentContent | null> {
  const text = textOf(file).trimStart()
  if (text.startsWith('<')) {
    const composition = (await import('./cda')).readXmlComposition(text)
    return composition && ofComposition(composition, () => undefined)
  }
  const resources = unpacked(JSON.parse(text))
  const loaded = resources.map((resource) => {
    const key = `${container.record.key}#${resource.id}`
    const record = { key, mediaType: 'application/fhir+json', data: utf8(JSON.stringify(resource)) }
    return { record, resource, source: container.source, section: 'other' as const }
  })
  const entries = entriesOf(loaded).map((one) => ({ ...one, container }))
  const composition = resources.find((one) => one.resourceType === 'Composition')
  return composition ? ofComposition(composition, among(entries, container)) : null
}

/**
 * Fetch and read a document. `others` are its source's entries.
 * Null if that fails, and undefined for a scan in a CDA envelope. It can throw.
 */
export async function readDocument(
  entry: Entry,
  others: readonly Entry[],
): Promise<DocumentContent | null | undefined> {
  if (entry.resource?.resourceType === 'Composition') return ofComposition(entry.resource, among(others, entry))
  const attachment = attachmentsOf(entry).find((one) => mayBeStructured(one.mediaType))
  const file = await attachment?.open()
  if (!file) return null
  const text = textOf(file).trimStart()
  const cda = text.startsWith('<') && (await import('./cda')).readCda(text, omitted)
  if (!cda) return readFhirFile(file, entry)
  const { title, date, clock, patients, sections } = cda
  return sections.length
    ? { title, date, clock, birthDate: patients[0]?.birthDate ?? '', sections: sections.flatMap(ofCda) }
    : undefined
}
