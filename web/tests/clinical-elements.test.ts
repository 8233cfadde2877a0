/**
 * Every clinically significant element of a record is on the screen, or its row says that there is more.
 *
 * The elements come from FHIR's own definitions. One is on the screen if two different values of it give different rows.
 */

import { readFileSync } from 'node:fs'
import { expect, test, vi } from 'vitest'
import { described, rowOf } from './entries'

vi.hoisted(() => vi.stubGlobal('navigator', { languages: ['en-GB'] }))

type Tree = { [name: string]: unknown }
interface Element {
  /** A name that ends with `[]` is that of a list. */
  path: string[]
  values: [unknown, unknown]
}

const TYPES =
  `AllergyIntolerance MedicationRequest MedicationStatement MedicationAdministration MedicationDispense Medication
  Observation Condition Flag Consent Device DeviceUseStatement ServiceRequest Procedure Immunization DiagnosticReport
  FamilyMemberHistory`.split(/\s+/)
/** Who wrote a record, when it was filed, what it belongs to, and the attachments that its row opens. */
const INSIGNIFICANT =
  `identifier groupIdentifier subject patient encounter context category scope recorder asserter requester
  performer performerType informationSource organization location owner insurance basedOn partOf instantiatesCanonical
  instantiatesUri recordedDate recordedOn recorded issued authoredOn primarySource reportedBoolean reportedReference intent
  presentedForm education.reference deviceName.type`.split(/\s+/)
const MORE = 'More in the record'

const definitions = readFileSync(new URL('../node_modules/@types/fhir/r4.d.ts', import.meta.url), 'utf8')
const FIELDS = new Map(
  Array.from(definitions.matchAll(/^export interface (\w+)[^{]*\{([^]*?)^\}/gm), ([, name, body]) => [
    name!,
    Array.from(
      body!.matchAll(/^ {2}([a-z]\w*)\??: (.+?)(?: \| undefined)?;/gm),
      ([, field, type]) => [field!, type!] as const,
    ),
  ]),
)

const both = (make: (at: number) => unknown): [unknown, unknown] => [make(1), make(2)]
const quantity = (at: number) => ({ value: 10 * at, unit: 'mg' })
const SAMPLES: Record<string, (at: number) => unknown> = {
  number: (at) => 2 + at,
  boolean: (at) => at === 1,
  CodeableConcept: (at) => ({ text: `concept ${at}` }),
  Reference: (at) => ({ display: `reference ${at}` }),
  Annotation: (at) => ({ text: `note ${at}` }),
  Range: (at) => ({ low: quantity(at), high: quantity(3) }),
  Ratio: (at) => ({ numerator: quantity(at), denominator: quantity(3) }),
  ...Object.fromEntries(['Quantity', 'Age', 'Duration'].map((name) => [name, quantity])),
}

function elementsOf(type: string, path: string[] = []): Element[] {
  return FIELDS.get(type)!.flatMap(([name, written]): Element[] => {
    const inner = written.replace(/^Array<(.*)>$|^(.*)\[\]$/, '$1$2')
    const own = [...path, inner === written ? name : `${name}[]`]
    const codes = inner.match(/(?<=')[^'|]+(?=')/g)
    if (codes) return [{ path: own, values: [codes[0], codes[1] ?? 'other'] }]
    if (SAMPLES[inner]) return [{ path: own, values: both(SAMPLES[inner]) }]
    const isDate = /(Date|DateTime|Instant|On|Occurrence|^start|^end|^onset|^event|^date|^dateTime|Asserted)$/.test(
      name,
    )
    if (inner === 'string')
      return [
        {
          path: own,
          values: both((at) => (isDate ? `202${at}-0${own.length}-0${(name.length % 9) + 1}` : `text ${at}`)),
        },
      ]
    return own.length < 5 ? elementsOf(inner, own) : []
  })
}

function put(tree: Tree, [step, ...rest]: string[], value: unknown): Tree {
  const [name, isList] = [step!.replace('[]', ''), step!.endsWith('[]')]
  const own = rest.length ? put(([tree[name]].flat()[0] ?? {}) as Tree, rest, value) : value
  return { ...tree, [name]: isList ? [own] : own }
}

/** A unit means nothing without its number, and is refused without it. */
function withNumbers(record: Tree, { path }: Element): Tree {
  const number = { periodUnit: 'period', durationUnit: 'duration' }[path.at(-1)!]
  return number ? put(record, [...path.slice(0, -1), number], 2) : record
}

function rowsOf(record: Tree, element: Element): string[] {
  const entries = element.values.map((value) => described(put(withNumbers(record, element), element.path, value))[0]!)
  return entries.map((one) => `${rowOf(one)} ${one.date} ${one.isCurrent}`)
}

function isSilent(record: Tree, element: Element): boolean {
  const [first, second] = rowsOf(record, element)
  return /Unusual format/.test(first! + second) || (first === second && !first!.includes(MORE))
}

const nameOf = ({ path }: Element) => path.join('.').replaceAll('[]', '')
/** The element of which a record can have only one, such as `value` for `valueString`. */
const choiceOf = (element: Element) =>
  nameOf(element).replace(
    /(?<=^|\.)(value|onset|abatement|effective|performed|occurrence|timing|medication|item|bounds|dose|rate|asNeeded)[A-Z]\w*.*/,
    '$1',
  )

test.each(TYPES)('no element of %s is dropped in silence', (resourceType) => {
  const elements = elementsOf(resourceType).filter(
    (one) => !INSIGNIFICANT.some((name) => `${nameOf(one)}.`.startsWith(`${name}.`)),
  )
  expect(elements.length).toBeGreaterThan(4)
  expect(elements.filter((one) => isSilent({ resourceType }, one)).map(nameOf)).toEqual([])

  // Nor does one element hide another, in a record that has all of those which a row can show.
  const shown = elements.filter((one) => !rowsOf({ resourceType }, one)[0]!.includes(MORE))
  const firsts = [...Map.groupBy(shown, choiceOf).values()].map(([first]) => first!)
  const fullWithout = (element: Element) =>
    firsts
      .filter((one) => choiceOf(one) !== choiceOf(element))
      .reduce<Tree>((record, one) => put(record, one.path, one.values[0]), { resourceType })
  expect(shown.filter((one) => isSilent(fullWithout(one), one)).map(nameOf)).toEqual([])
})

test.each([
  { extension: [{ url: 'urn:example:dose-reduced', valueBoolean: true }] },
  { dosageInstruction: [{ doseAndRate: [{ doseQuantity: { value: 1, extension: [{ url: 'urn:example' }] } }] }] },
  { text: { status: 'additional', div: '<div>Only with food</div>' } },
  { unheardOf: 1 },
  {
    medicationReference: { reference: '#m' },
    contained: [{ resourceType: 'Medication', id: 'm', batch: { lotNumber: '7' } }],
  },
])('a prescription with %j says that there is more', (fields) => {
  expect(rowOf(described({ resourceType: 'MedicationRequest', status: 'active', ...fields })[0]!)).toContain(MORE)
})

test('an ordinary prescription does not', () => {
  const order = { resourceType: 'MedicationRequest', id: '1', status: 'active', intent: 'order', authoredOn: '2026' }
  const details = { medicationCodeableConcept: { text: 'A' }, reasonReference: [{ reference: 'Condition/1' }] }
  expect(rowOf(described({ ...order, ...details })[0]!)).toBe('A | Not stated')
})
