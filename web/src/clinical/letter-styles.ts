/**
 * Find the text that a letter's styles strike out or hide, because either changes what the letter says.
 *
 * Only selectors of names, classes and ids are evaluated. If any other could matter, the reader is warned.
 */

import type { DefaultTreeAdapterTypes } from 'parse5'

type Element = DefaultTreeAdapterTypes.Element
type Parent = DefaultTreeAdapterTypes.ParentNode
interface Declaration {
  property: string
  value: string
  /** Of two declarations, the heavier one applies, or else the later. */
  weight: number
}
interface Rule {
  /** Compound selectors and `>`, from the element outwards. */
  steps: string[]
  declarations: Declaration[]
}

/** For each property, the values that strike out or hide. */
const EFFECTS = new Map([
  ['text-decoration', /line-through/],
  ['display', /^none/],
  ['visibility', /^(hidden|collapse)/],
  ['opacity', /^0(\.0*)?(?![.\d])/],
  ['font-size', /^0(\.0*)?(?![.\d])/],
])
const COMPOUND = /^(\*|[a-z][\w-]*)?([.#][\w-]+)*$/i
/** FHIR's narratives and CDA's style sheets use these classes without defining them in the letter. */
const STRUCK_CLASS = /(^|\s)(strike|strikethrough|strikeout|struck|line-through|x?deleted?)(\s|$)/i
const [INLINE, IMPORTANT] = [1e6, 1e7]
const [RULES_MAX, STEPS_MAX] = [500, 4]

const attributeOf = (element: Element, name: string) => element.attrs.find((one) => one.name === name)?.value
const hasEffect = ({ property, value }: Declaration) => EFFECTS.get(property)!.test(value)

function declarationsOf(block: string, weight: number): Declaration[] {
  return block
    .toLowerCase()
    .split(';')
    .map((one) => one.split(':').map((part) => part.trim()))
    .map(([name = '', value = '']) => ({
      property: name.replace(/-line$/, ''),
      value,
      weight: weight + (value.includes('!important') ? IMPORTANT : 0),
    }))
    .filter((one) => EFFECTS.has(one.property))
}

function isSelected(node: Parent | null, [step, ...outer]: string[]): boolean {
  if (!node || !('tagName' in node)) return false
  const classes = attributeOf(node, 'class')?.split(/\s+/) ?? []
  const has = (part: string) => {
    if (part.startsWith('.')) return classes.includes(part.slice(1))
    return part.startsWith('#') ? attributeOf(node, 'id') === part.slice(1) : part.toLowerCase() === node.tagName
  }
  if (!(step!.match(/[.#]?[\w-]+/g) ?? []).every(has)) return false
  if (!outer.length) return true
  if (outer[0] === '>') return isSelected(node.parentNode, outer.slice(1))
  for (let above = node.parentNode; above && 'tagName' in above; above = above.parentNode) {
    if (isSelected(above, outer.slice(0, 1))) {
      if (isSelected(above, outer)) return true
      if (outer[1] !== '>') return false // An ancestor further out has fewer ancestors of its own.
    }
  }
  return false
}

function elementsOf(parent: Parent): Element[] {
  return parent.childNodes.flatMap((one) => ('tagName' in one ? [one, ...elementsOf(one)] : []))
}

export class LetterStyles {
  /** Whether a style that could not be evaluated may strike out or hide something. */
  isUncertain = false
  private readonly rules: Rule[] = []

  constructor(document: Parent) {
    for (const element of elementsOf(document)) {
      if (element.tagName === 'link' && /stylesheet/i.test(attributeOf(element, 'rel') ?? '')) this.isUncertain = true
      if (element.tagName === 'style') {
        const sheet = element.childNodes.map((one) => ('value' in one ? one.value : '')).join('')
        this.read(sheet, !/^(all|screen)?$/i.test(attributeOf(element, 'media') ?? ''))
      }
    }
  }

  of(element: Element): { isStruck: boolean; isHidden: boolean } {
    const isMarked = element.tagName === 'strike' || STRUCK_CLASS.test(attributeOf(element, 'class') ?? '')
    const declarations = [
      ...declarationsOf(isMarked ? 'text-decoration: line-through' : '', -1),
      ...declarationsOf(attributeOf(element, 'hidden') === undefined ? '' : 'display: none', -1),
      ...this.rules.filter((one) => isSelected(element, one.steps)).flatMap((one) => one.declarations),
      ...declarationsOf(attributeOf(element, 'style') ?? '', INLINE),
    ]
    const winners = new Map(declarations.sort((a, b) => a.weight - b.weight).map((one) => [one.property, one]))
    const effects = [...winners.values()].filter(hasEffect).map((one) => one.property)
    return { isStruck: effects.includes('text-decoration'), isHidden: effects.some((one) => one !== 'text-decoration') }
  }

  private read(sheet: string, isConditional: boolean): void {
    const plain = sheet.replace(/\/\*[^]*?(\*\/|$)|<!--|-->|<!\[CDATA\[|\]\]>/g, '')
    if (/@import/i.test(plain)) this.isUncertain = true
    const open: string[] = []
    for (const [, text = '', brace] of plain.matchAll(/([^{}]*)([{}]|$)/g)) {
      if (brace === '{') open.push(text.split(';').at(-1)!.trim())
      else if (open.length) this.add(open.pop()!, text, isConditional || open.length > 0)
    }
  }

  private add(selectors: string, block: string, isConditional: boolean): void {
    const declared = declarationsOf(block, 0)
    for (const selector of declared.length ? selectors.split(',') : []) {
      const steps = selector.replace(/>/g, ' > ').trim().split(/\s+/).reverse()
      const isSimple = steps.every(
        (one, at) => COMPOUND.test(one) || (one === '>' && COMPOUND.test(steps[at + 1] ?? '>')),
      )
      if (isConditional || !isSimple || steps.length > STEPS_MAX || this.rules.length >= RULES_MAX) {
        this.isUncertain ||= declared.some(hasEffect)
      } else {
        const count = (pattern: RegExp) => selector.match(pattern)?.length ?? 0
        const weight = 1e4 * count(/#/g) + 100 * count(/\./g) + count(/(^|[\s>])[a-z]/gi)
        this.rules.push({ steps, declarations: declarationsOf(block, weight) })
      }
    }
  }
}
