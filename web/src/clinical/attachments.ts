/** Find the readable contents of a record: its attachments, its narrative, or the file itself. */

import { type Bytes, joined, utf8 } from '../core/bytes'
import { type Entry, idOf, resourceOf } from './entries'
import { type Json, listOf } from './fhir'
import { type Source, type SourceRecord, isExternal, isFromAnotherServer } from './source'

/** `isNarrative` marks the text of a record, which is not a file. */
export interface Content { mediaType: string; data: Bytes; isNarrative?: boolean }
export interface Attachment {
  title: string
  /** As the record states it. */
  mediaType?: string
  /** Null if the content is kept somewhere else. Addresses in records are never contacted. */
  open(): Promise<Content | null>
}

function decoded({ contentType, data }: Json): Content {
  const text = atob(data)
  return { mediaType: String(contentType ?? 'application/octet-stream').toLowerCase(), data: new Uint8Array(text.length).map((_, at) => text.charCodeAt(at)) }
}

/** Fetch the Binary that an attachment points to, unless that is on another server. */
async function binaryAt({ source, record }: Entry, attachment: Json): Promise<SourceRecord | null> {
  const url = String(attachment.url ?? '')
  const name = record.stored?.origin?.links.get(url) ?? url
  const file = !isExternal(url, record) && /(^urn:uuid:|(^|\/)Binary\/)[\w.-]+(\/_history\/.*|\?patient=[\w.~%-]+)?$/.test(name) ? await source.binary(idOf(name)) : null
  return file && !isFromAnotherServer(file, url, record) ? file : null
}

/** Fetch the parts in which a vault keeps a large file (p2pledger/health/fhir/file_contents.py). Null stands for a missing one. */
async function partsOf(source: Source, binary: Json): Promise<(SourceRecord | null)[]> {
  const parts: (SourceRecord | null)[] = []
  for (const one of listOf(binary?._data?.extension)) {
    if (one.url === 'urn:p2pledger:file-part') parts.push(await source.binary(idOf(one.valueReference.reference)))
  }
  return parts
}

async function fetched(entry: Entry & { resource: Json }, attachment: Json): Promise<Content | null> {
  if (attachment.data) return decoded(attachment)
  const url = String(attachment.url ?? '')
  const record = await binaryAt(entry, attachment)
  const binary: Json = url.startsWith('#') ? listOf(entry.resource.contained).find((one) => one.id === idOf(url)) : record && resourceOf(record)
  if (binary?.data) return decoded({ ...attachment, ...binary })
  const parts = await partsOf(entry.source, binary)
  if (!parts.length || !parts.every((one) => one !== null)) return null
  return { ...decoded({ ...attachment, ...binary, data: '' }), data: joined(parts.map((one) => one.data)) }
}

function attachedTo(resource: Json): Json[] {
  const parts = resource.resourceType === 'Binary' ? [resource] : [...listOf(resource.content), ...listOf(resource.presentedForm)]
  return parts.map((one) => one?.attachment ?? one).filter((one) => one?.data || one?.url)
}

/** Fetch the records that hold an entry's files. They are no entries of their own, so they are erased with it. */
export async function fileRecordsOf(entry: Entry): Promise<SourceRecord[]> {
  const found: (SourceRecord | null)[] = []
  for (const attachment of entry.resource ? attachedTo(entry.resource) : []) {
    const record = await binaryAt(entry, attachment)
    if (record) found.push(record, ...(await partsOf(entry.source, resourceOf(record))))
  }
  return found.filter((one) => one !== null)
}

function narrativesOf(part: Json, title = ''): Attachment[] {
  const own = part?.text?.div ? [{ title, open: async () => ({ mediaType: 'text/html;charset=utf-8', data: utf8(part.text.div), isNarrative: true }) }] : []
  return [...own, ...listOf(part?.section).flatMap((one) => narrativesOf(one, one?.title))]
}

export function attachmentsOf(entry: Entry): Attachment[] {
  const { resource, record }: { resource: Json; record: Content } = entry
  if (!resource) return [{ title: '', open: async () => record }]
  const attached = attachedTo(resource)
  if (!attached.length) return entry.section === 'letters' ? narrativesOf(resource) : []
  return attached.map((one) => ({ title: attached.length > 1 ? (one.title ?? '') : '', mediaType: one.contentType, open: () => fetched(entry, one) }))
}

const BY_FIRST_BYTES: [string[], string][] = [[['\xff\xfe', '<\0'], 'utf-16le'], [['\xfe\xff', '\0<'], 'utf-16be'], [['\xef\xbb\xbf'], 'utf-8']]

/** Decode text in its declared character set, or else as UTF-8. Null if that does not fit. */
export function exactTextOf({ mediaType, data }: Content): string | null {
  const start = String.fromCharCode(...data.subarray(0, 1024))
  const marked = BY_FIRST_BYTES.find(([signs]) => signs.some((one) => start.startsWith(one)))?.[1]
  const declared = /^\s*(?:<\?xml[^>]* encoding|(?=<)[^]*<meta\s[^>]*charset)=["']?(?!utf-16)([\w-]+)/i.exec(start)?.[1]
  try {
    return new TextDecoder(marked ?? /charset="?([\w-]+)/.exec(mediaType)?.[1] ?? declared ?? 'utf-8', { fatal: true }).decode(data)
  } catch {
    return null
  }
}

/** Decode any text. Hospital systems often send Windows-1252 without saying so. */
export const textOf = (content: Content): string => exactTextOf(content) ?? new TextDecoder('windows-1252').decode(content.data)
