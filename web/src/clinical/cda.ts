/**
 * Reduce an HL7 CDA document to its header and the narrative of its sections, which is what its author attested.
 *
 * As with HTML (html.ts), the browser's own parser never sees the document, and the result has only known elements.
 * The XML parser resolves no entity that a document defines, and loads nothing.
 */

import { XmlElement, type XmlNode, XmlText, parseXml } from '@rgrove/parse-xml'
import type { Composition, CompositionSection } from 'fhir/r4'
import type { Content } from './attachments'
import type { SafeNode } from './html'

export interface CdaSection {
  title: string
  code: string
  /** Whether its author had no information. */
  isUnknown: boolean
  narrative: SafeNode[]
  /** Whether its author marked it, or something in it, as more confidential than normal. */
  isRestricted: boolean
  sections: CdaSection[]
}

export interface CdaDocument {
  title: string
  /** As a FHIR date, or empty. */
  date: string
  /** The time of day as HHMMSS, as far as it is given. */
  clock: string
  patients: { name: string; birthDate: string }[]
  authors: string[]
  custodian: string
  isRestricted: boolean
  sections: CdaSection[]
  /** The file that an unstructured document embeds. Null if it has none, or only points to one. */
  file: Content | null
  /** Whether coded entries were there to label it by (p2pledger/health/fhir/file_contents.py). */
  isExamined: boolean
}

const TABLE_PARTS = new Set(['table', 'thead', 'tbody', 'tfoot', 'tr'])
const TAGS = new Map(
  Object.entries({ paragraph: 'p', item: 'li', br: 'br', sub: 'sub', sup: 'sup', th: 'th', td: 'td' }),
)
const STYLES = new Map(Object.entries({ Bold: 'b', Italics: 'i', Emphasis: 'em', Underline: 'u' }))

const nameOf = (element: XmlElement) => element.name.replace(/.*:/, '')
const elementsIn = (parent: XmlElement) => parent.children.filter((one) => one instanceof XmlElement)
const textIn = (element?: XmlElement) => element?.text.replace(/\s+/g, ' ').trim() ?? ''

function at(parent: XmlElement, ...path: string[]): XmlElement[] {
  return path.reduce((found, name) => found.flatMap(elementsIn).filter((one) => nameOf(one) === name), [parent])
}

function has(parent: XmlElement, test: (element: XmlElement) => boolean): boolean {
  return test(parent) || elementsIn(parent).some((one) => has(one, test))
}

const isRestriction = (element: XmlElement) =>
  nameOf(element) === 'confidentialityCode' && !/^[ULMN]$/.test(element.attributes.code ?? '')
const isFile = (element: XmlElement) =>
  ['nonXMLBody', 'observationMedia'].includes(nameOf(element)) || element.attributes.representation === 'B64'

function dateIn(element?: XmlElement): string {
  const parts = /^(\d{4})(\d\d)?(\d\d)?/.exec(element?.attributes.value ?? '') ?? []
  return parts.slice(1).filter(Boolean).join('-')
}

function personIn(name?: XmlElement): string {
  const parts = name?.children.map((one) => (one instanceof XmlElement || one instanceof XmlText ? one.text : '')) ?? []
  return parts.join(' ').replace(/\s+/g, ' ').trim()
}

function struck(node: SafeNode): SafeNode {
  if (typeof node !== 'string') return { ...node, children: node.children.map(struck) }
  return node.trim() ? { tag: 's', children: [node] } : node
}

function narrativeOf(parent: XmlElement, omitted: string): SafeNode[] {
  function reduce(node: XmlNode): SafeNode[] {
    if (node instanceof XmlText) return [node.text]
    if (!(node instanceof XmlElement)) return []
    const [name, { attributes }] = [nameOf(node), node]
    let children = narrativeOf(node, omitted)
    // Text that the author deleted must not read as if it were valid.
    if (attributes.revised === 'delete') children = children.map(struck)
    if (name === 'renderMultiMedia') return [` [${omitted}] `, ...children]
    if (name === 'footnote') return [' (', ...children, ')']
    if (name === 'caption') return [nameOf(parent) === 'table' ? { tag: 'caption', children } : heading(children)]
    if (name === 'list') return listOf(children, attributes.listType === 'ordered' ? 'ol' : 'ul')
    if (TABLE_PARTS.has(name)) return [{ tag: name, children }]
    for (const tag of (attributes.styleCode ?? '').split(' ').flatMap((one) => STYLES.get(one) ?? [])) {
      children = children.length ? [{ tag, children }] : children
    }
    const spans = ['colspan', 'rowspan'].map((one) => [one, Number(attributes[one])] as const)
    const tag = TAGS.get(name)
    return tag ? [{ tag, spans: Object.fromEntries(spans.filter(([, span]) => span > 1)), children }] : children
  }
  return parent.children.flatMap(reduce)
}

const heading = (children: SafeNode[]): SafeNode => ({ tag: 'div', children: [{ tag: 'b', children }] })

/** An HTML list can have only items, so a caption goes before it. */
function listOf(children: SafeNode[], tag: string): SafeNode[] {
  const isItem = (node: SafeNode) => typeof node !== 'string' && node.tag === 'li'
  return [...children.filter((one) => !isItem(one)), { tag, children: children.filter(isItem) }]
}

function sectionsIn(parent: XmlElement, omitted: string): CdaSection[] {
  return at(parent, 'component', 'section').map((section) => {
    const narrative = at(section, 'text').flatMap((text) => narrativeOf(text, omitted))
    return {
      title: textIn(at(section, 'title')[0]) || (at(section, 'code')[0]?.attributes.displayName ?? ''),
      code: at(section, 'code')[0]?.attributes.code ?? '',
      isUnknown: 'nullFlavor' in section.attributes,
      narrative: narrative.some((one) => typeof one !== 'string' || one.trim()) ? narrative : [],
      isRestricted: elementsIn(section).some((one) => nameOf(one) !== 'component' && has(one, isRestriction)),
      sections: sectionsIn(section, omitted),
    }
  })
}

function fileIn(text?: XmlElement): Content | null {
  if (!text || !textIn(text)) return null
  const { mediaType = 'text/plain', representation, compression } = text.attributes
  if (representation !== 'B64')
    return { mediaType: `${mediaType};charset=utf-8`, data: new TextEncoder().encode(text.text) }
  const bytes = atob(text.text)
  const data = new Uint8Array(bytes.length).map((_, place) => bytes.charCodeAt(place))
  return { mediaType: compression ? 'application/octet-stream' : mediaType.toLowerCase(), data }
}

function rootIn(element: XmlElement): XmlElement | undefined {
  return nameOf(element) === 'ClinicalDocument' ? element : elementsIn(element).map(rootIn).find(Boolean)
}

/** Read the narratives of a FHIR document in XML, which needs the same parser. Null for other XML. */
export function readXmlComposition(xml: string): Composition | null {
  const { root } = parseXml(xml, { includeOffsets: true })
  const [found] = root ? at(root, 'entry', 'resource', 'Composition') : []
  const valueAt = (parent: XmlElement, name: string) => at(parent, name)[0]?.attributes.value
  const conceptAt = (parent: XmlElement, name: string) => ({
    coding: at(parent, name, 'coding').map((one) => ({ code: valueAt(one, 'code') })),
  })
  const partOf = (part: XmlElement): CompositionSection => ({
    title: valueAt(part, 'title'),
    code: conceptAt(part, 'code'),
    emptyReason: conceptAt(part, 'emptyReason'),
    text: at(part, 'text', 'div').map(({ start, end }) => ({
      status: 'generated' as const,
      div: xml.slice(start, end),
    }))[0],
    section: at(part, 'section').map(partOf),
  })
  return found ? ({ ...partOf(found), date: valueAt(found, 'date') } as Composition) : null
}

/** Return null for other XML, and throw if the XML is malformed. `omitted` stands in for embedded images. */
export function readCda(xml: string, omitted: string): CdaDocument | null {
  const outermost = parseXml(xml.trimStart()).root
  const root = outermost && rootIn(outermost)
  if (!root) return null
  const authors = at(root, 'author', 'assignedAuthor').map(
    (one) =>
      personIn(at(one, 'assignedPerson', 'name')[0]) || textIn(at(one, 'assignedAuthoringDevice', 'softwareName')[0]),
  )
  return {
    title: textIn(at(root, 'title')[0]) || (at(root, 'code')[0]?.attributes.displayName ?? ''),
    date: dateIn(at(root, 'effectiveTime')[0]),
    clock: /^\d{8}(\d*)/.exec(at(root, 'effectiveTime')[0]?.attributes.value ?? '')?.[1] ?? '',
    patients: at(root, 'recordTarget', 'patientRole', 'patient').map((one) => ({
      name: personIn(at(one, 'name')[0]),
      birthDate: dateIn(at(one, 'birthTime')[0]),
    })),
    authors: [...new Set(authors.filter(Boolean))],
    custodian: textIn(at(root, 'custodian', 'assignedCustodian', 'representedCustodianOrganization', 'name')[0]),
    isRestricted: elementsIn(root).some(isRestriction),
    sections: at(root, 'component', 'structuredBody').flatMap((body) => sectionsIn(body, omitted)),
    file: fileIn(at(root, 'component', 'nonXMLBody', 'text')[0]),
    isExamined: has(root, (one) => nameOf(one) === 'entry') && !has(root, isFile),
  }
}
