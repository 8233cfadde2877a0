/**
 * Reduce an HTML letter to text and structure.
 *
 * The browser's own parser never sees the letter. The page is built from the tree that this returns, which has only
 * known elements, and no attribute except the spans of table cells. So nothing in a letter can run or load.
 */

import { type DefaultTreeAdapterTypes, parse } from 'parse5'
import { LetterStyles } from './letter-styles'
import { clinicalWords } from './words'

export type SafeNode = string | { tag: string; spans?: Record<string, number>; children: SafeNode[] }

const KEPT = new Set('p div br hr b strong i em u s del ins sub sup ul ol li dl dt dd table caption thead tbody tfoot tr th td pre blockquote'.split(' '))
const BLOCKS = new Set('section article header footer main aside address center figure form'.split(' '))
const INVISIBLE = new Set('head script style template title'.split(' '))
const EMBEDDED = new Set('img svg iframe object embed video audio canvas input select'.split(' '))

/** `omitted` is the text that stands in for images and other embedded content. */
export function safeTree(html: string, omitted: string): SafeNode[] {
  // In XHTML these elements can close themselves. In HTML they would swallow the rest of the letter.
  const closed = html.replace(/<(title|script|style|textarea|iframe)\b[^<>]*\/>/gi, '<$1></$1>')
  const document = parse(closed, { scriptingEnabled: false })
  const styles = new LetterStyles(document)

  function reduce(node: DefaultTreeAdapterTypes.ChildNode): SafeNode[] {
    if ('value' in node) return [node.value]
    if (!('tagName' in node) || INVISIBLE.has(node.tagName)) return []
    const name = node.tagName
    const attribute = (wanted: string) => node.attrs.find((one) => one.name === wanted)?.value
    if (EMBEDDED.has(name)) return [` [${[omitted, attribute('alt')].filter(Boolean).join(': ')}] `]
    const inner = node.childNodes.flatMap(reduce)
    // Text that the author struck out must not read as if it were valid.
    const { isStruck, isHidden } = styles.of(node)
    const marked = isStruck ? inner.map(struck) : inner
    const children = isHidden ? folded(marked) : marked
    const tag = KEPT.has(name) ? name : /^h[1-6]$/.test(name) ? 'h3' : BLOCKS.has(name) ? 'div' : null
    const spans = Object.fromEntries(['colspan', 'rowspan'].map((one) => [one, Number(attribute(one))] as const).filter(([, span]) => span > 1))
    return tag ? [{ tag, spans, children }] : children
  }
  const nodes = document.childNodes.flatMap(reduce)
  return styles.isUncertain ? [{ tag: 'p', children: [{ tag: 'strong', children: [clinicalWords.formatLost] }] }, ...nodes] : nodes
}

const PARTS = new Set('caption thead tbody tfoot tr th td li dt dd'.split(' '))
const hasText = (node: SafeNode): boolean => (typeof node === 'string' ? node.trim() !== '' : node.children.some(hasText))

/** Fold away what the author has hidden. It is not dropped, in case a browser would have shown it after all. */
function folded(nodes: SafeNode[]): SafeNode[] {
  if (nodes.some((one) => typeof one !== 'string' && PARTS.has(one.tag))) return nodes.map((one) => (typeof one === 'string' ? one : { ...one, children: folded(one.children) }))
  return nodes.some(hasText) ? [{ tag: 'details', children: [{ tag: 'summary', children: [clinicalWords.hiddenText] }, ...nodes] }] : nodes
}

const struck = (node: SafeNode): SafeNode => (typeof node !== 'string' ? { ...node, children: node.children.map(struck) } : node.trim() ? { tag: 's', children: [node] } : node)
