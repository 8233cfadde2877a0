/** Find the readable contents of a record: its attachments, its narrative, or the file itself. */

import { type Bytes, utf8 } from '../core/bytes'
import { type Entry, idOf, resourceOf } from './entries'
import { type Json, listOf } from './fhir'
import { isExternal } from './source'

/** `isNarrative` marks the text of a record, which is not a file. */
export interface Content { mediaType: string; data: Bytes; isNarrative?: boolean }
export interface Attachment {
  title: string
  /** Null if the content is kept somewhere else. Addresses in records are never contacted. */
  open(): Promise<Content | null>
}

function decoded({ contentType, data }: Json): Content {
  const text = atob(data)
  return { mediaType: String(contentType ?? 'application/octet-stream').toLowerCase(), data: new Uint8Array(text.length).map((_, at) => text.charCodeAt(at)) }
}

async function fetched({ resource, source, record: referrer }: Entry & { resource: Json }, attachment: Json): Promise<Content | null> {
  if (attachment.data) return decoded(attachment)
  const url = String(attachment.url ?? '')
  if (isExternal(url, referrer)) return null
  const record = /(^urn:uuid:|(^|\/)Binary\/)[\w.-]+(\/_history\/.*)?$/.test(url) ? await source.binary(idOf(url)) : null
  const binary = url.startsWith('#') ? listOf(resource.contained).find((one) => one.id === idOf(url)) : record && resourceOf(record)
  return binary?.data ? decoded({ ...attachment, ...binary }) : null
}

function narrativesOf(part: Json, title = ''): Attachment[] {
  const own = part?.text?.div ? [{ title, open: async () => ({ mediaType: 'text/html;charset=utf-8', data: utf8(part.text.div), isNarrative: true }) }] : []
  return [...own, ...listOf(part?.section).flatMap((one) => narrativesOf(one, one?.title))]
}

export function attachmentsOf(entry: Entry): Attachment[] {
  const { resource, record }: { resource: Json; record: Content } = entry
  if (!resource) return [{ title: '', open: async () => record }]
  const parts = resource.resourceType === 'Binary' ? [resource] : [...listOf(resource.content), ...listOf(resource.presentedForm)]
  const attached = parts.map((one) => one?.attachment ?? one).filter((one) => one?.data || one?.url)
  if (!attached.length) return entry.section === 'letters' ? narrativesOf(resource) : []
  return attached.map((one) => ({ title: attached.length > 1 ? (one.title ?? '') : '', open: () => fetched(entry, one) }))
}

/** Decode text in its declared character set. Hospital systems often send Windows-1252 without saying so. */
export function textOf({ mediaType, data }: Content): string {
  const marked = data[0] === 0xff && data[1] === 0xfe ? 'utf-16le' : data[0] === 0xfe && data[1] === 0xff ? 'utf-16be' : undefined
  const declared = /^\s*<\?xml[^>]* encoding=["'](?!utf-16)([\w-]+)/i.exec(String.fromCharCode(...data.subarray(0, 200)))?.[1]
  try {
    return new TextDecoder(marked ?? /charset="?([\w-]+)/.exec(mediaType)?.[1] ?? declared ?? 'utf-8', { fatal: true }).decode(data)
  } catch {
    return new TextDecoder('windows-1252').decode(data)
  }
}
