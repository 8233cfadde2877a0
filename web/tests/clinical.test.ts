import { readFileSync, readdirSync } from 'node:fs'
import { describe, expect, test, vi } from 'vitest'
import { attachmentsOf, textOf } from '../src/clinical/attachments'
import { Chart } from '../src/clinical/chart.svelte'
import { dosageText } from '../src/clinical/dosage'
import { entryOf, isDangerous, newestFirst } from '../src/clinical/entries'
import { type Json, dateText, identityOf } from '../src/clinical/fhir'
import { type Answer, GatewaySource } from '../src/clinical/gateway'
import { safeTree } from '../src/clinical/html'
import { SECTIONS, SELECTORS, type Section } from '../src/clinical/sections'
import { linesOf, seriesOf, trendOf } from '../src/clinical/series'
import { type Page, type Source } from '../src/clinical/source'
import { utf8 } from '../src/core/bytes'

vi.hoisted(() => vi.stubGlobal('navigator', { languages: ['en-GB'] }))

const coded = (code: string) => ({ coding: [{ system: 'http://loinc.org', code }] })
const recordOf = (resource: Json) => ({ key: JSON.stringify(resource), mediaType: 'application/fhir+json', data: utf8(JSON.stringify(resource)) })
const entry = (resource: Json, section: Section = 'other') => entryOf({ resource, section, record: recordOf(resource), source: sourceOf('A') })
const labels = (resource: Json, section?: Section) => entry(resource, section).badges.map((one) => one.text)
const result = (day: number, valueQuantity: Json, more: Json = {}) => ({ resourceType: 'Observation', status: 'final', code: coded('2823-3'), effectiveDateTime: `2024-05-0${day}`, valueQuantity, ...more })
const mmol = (value: number) => ({ value, unit: 'mmol/L' })

/** A source that has a Patient and nothing else, except as `pages` says. */
function sourceOf(name: string, pages: Partial<Record<Section, Partial<Page> | Error>> = {}): Source {
  return {
    name,
    binary: async () => null,
    async *load(wanted) {
      for (const { section } of wanted) {
        const page = pages[section]
        if (page instanceof Error) throw page
        yield { section, records: section === 'patient' ? [recordOf({ resourceType: 'Patient' })] : [], coverage: 'full', hasMore: false, ...page }
      }
    },
  }
}

async function chartOf(...sources: Source[]): Promise<Chart> {
  const chart = new Chart()
  await Promise.all(sources.map((one) => chart.add(one)))
  return chart
}

describe('entries', () => {
  test('a refuted allergy is folded away and does not look dangerous, even if it is still marked active', () => {
    const allergy = { resourceType: 'AllergyIntolerance', criticality: 'high', clinicalStatus: coded('active') }
    const refuted = entry({ ...allergy, verificationStatus: coded('refuted') })
    expect([isDangerous(entry(allergy)), isDangerous(refuted), refuted.isCurrent, refuted.badges[0]!.text]).toEqual([true, false, false, 'Refuted'])
  })

  test.each([
    [{}, 'Status unknown'], [{ status: 'on-hold' }, 'Paused'], [{ status: 'constructor' }, 'constructor'], [{ doNotPerform: true }, 'Do not give or perform'],
    [{ dosageInstruction: [{ modifierExtension: [{}] }] }, 'Has a qualifier: read all fields'], [{ dosageInstruction: [null] }, 'Unusual format: read all fields'],
  ])('a prescription with %j stays in sight, labelled', (fields, label) => {
    const order = { resourceType: 'MedicationRequest', ...fields }
    expect(entry(order, 'medicines').isCurrent).toBe(true)
    expect(labels(order, 'medicines')).toContain(label)
  })

  test('"completed" ends a prescription, but not a vaccination', () => {
    expect(entry({ resourceType: 'MedicationRequest', status: 'completed' }, 'medicines').isCurrent).toBe(false)
    expect(entry({ resourceType: 'Immunization', status: 'completed' }, 'vaccinations').isCurrent).toBe(true)
  })

  test('a dose keeps its period, its condition and its small digits', () => {
    const dosage = { doseAndRate: [{ doseQuantity: { value: 0.0625, unit: 'mg' } }], timing: { repeat: { period: 1, periodUnit: 'wk' as const } }, asNeededBoolean: true }
    expect(dosageText(dosage)).toBe('0.0625 mg · 1× every 1 week · as needed')
    expect(dosageText({ timing: { repeat: { period: 1, periodUnit: 'd', when: ['MORN', 'EVE'] } } })).toBe('2× a day, morning, evening')
  })

  test('dates keep their precision and their day', () => {
    expect(['2004', '2004-03', '2004-03-01T00:30:00+10:00', ''].map(dateText)).toEqual(['2004', 'Mar 2004', '1 Mar 2004', 'Undated'])
  })

  test('the banner has the current name and the medical record number', () => {
    const patient = { name: [{ use: 'maiden' as const, family: 'Old' }, { given: ['A', 'B'], family: 'New' }], identifier: [{ value: '1' }, { value: '2', type: coded('MR') }] }
    expect(identityOf(patient)).toMatchObject({ name: 'A B New', number: '2' })
  })

  test('every resource of the Synthea samples can be described', () => {
    const folder = new URL('../../p2pledger/samples/bundles/', import.meta.url)
    const resources = readdirSync(folder).filter((name) => name.endsWith('.json')).flatMap((name) => JSON.parse(readFileSync(new URL(name, folder), 'utf8')).entry.map((one: Json) => one.resource))
    const texts = resources.map((one) => entry(one)).map((one) => [one.title, one.detail, ...one.badges.map((badge) => badge.text)].join())
    expect(texts.length).toBeGreaterThan(300)
    expect(texts.filter((text) => /undefined|\[object|NaN|Unusual|No value/.test(text))).toEqual([])
  })
})

describe('results', () => {
  const series = (...resources: Json[]) => seriesOf(resources.map((one) => entry(one)).sort(newestFirst))

  test.each([[mmol(5.2), ['High']], [mmol(0), ['Low']], [mmol(5.1), []], [{ value: 20, unit: 'mg/dL' }, ['Not compared with its range']], [{ ...mmol(6), comparator: '<' }, []]])('%j is flagged %j', (value, flags) => {
    expect(labels(result(1, value, { referenceRange: [{ low: mmol(3.5), high: mmol(5.1) }] }))).toEqual(flags)
  })

  test('neither an erroneous nor a pending result hides the latest value', () => {
    const found = series(result(1, mmol(4)), result(2, mmol(6.8)), result(3, mmol(4.1), { status: 'entered-in-error' }), result(4, undefined, { status: 'registered' }))
    expect(found.map((one) => [one[0]!.detail, trendOf(one)])).toEqual([['No value shown', null], ['6.8 mmol/L', 'up']])
  })

  test('values in different units share no trend and no curve', () => {
    const [found] = series(result(1, mmol(4)), result(2, { value: 16, unit: 'mg/dL' }), result(3, mmol(5)))
    expect([trendOf(found!), linesOf(found!)[0]!.data.map((one) => one.y)]).toEqual([null, [4, 5]])
  })
})

describe('a chart', () => {
  test.each([
    [{}, 'noneRecorded'], [{ allergies: { coverage: 'limited' } }, 'noneVisible'], [{ allergies: { coverage: 'none' } }, 'notCovered'], [{ allergies: { hasMore: true } }, 'notLoaded'],
    [{ allergies: { hasGaps: true } }, 'failed'], [{ patient: new Error('down') }, 'failed'], [{ patient: { records: [] } }, 'noneVisible'],
  ])('whose second hospital answers %j calls its empty allergies %s', async (pages, emptiness) => {
    expect((await chartOf(sourceOf('A'), sourceOf('B', pages as Json))).status('allergies').emptiness).toBe(emptiness)
  })

  test('names a prescribed drug only from the same hospital, and only if its id is unambiguous', async () => {
    const medicines = { records: [recordOf({ resourceType: 'MedicationRequest', medicationReference: { reference: 'Medication/1' } })] }
    const drugs = (...names: string[]) => ({ records: names.map((text) => recordOf({ resourceType: 'Medication', id: '1', code: { text } })) })
    const chart = await chartOf(sourceOf('A', { medicines, drugs: drugs('Apixaban') }), sourceOf('B', { medicines }), sourceOf('C', { medicines, drugs: drugs('X', 'Y') }))
    expect(chart.of('medicines').map((one) => one.title)).toEqual(['Apixaban', ...Array(2).fill('Medicine whose name is not available')])
  })

  test('has exactly one section for every type and class that a vault knows', () => {
    const table = readFileSync(new URL('../../p2pledger/health/fhir/compartments.py', import.meta.url), 'utf8')
    const pairs = [...table.matchAll(/^ {4}"([\w-]+)": "([\w-]+)",$/gm)]
    expect(pairs.length).toBeGreaterThan(30)
    for (const [, type, name] of pairs) expect(SECTIONS.filter((one) => !SELECTORS[one].priority && SELECTORS[one].classes.includes(name!) && (SELECTORS[one].types?.includes(type!) ?? true)), type).toHaveLength(1)
  })
})

describe('a gateway', () => {
  const refusal = (status: number, code: string): Answer => ({ status, body: { issue: [{ code }] } })
  const read = async (source: Source, section: Section, count: number) => (await source.load([{ section, count }])[Symbol.asyncIterator]().next()).value as Page

  test('that limits searches still gives every result once, newest first', async () => {
    const times = Array.from({ length: 3000 }, (_, at) => Date.now() - at * 6 * 3_600_000)
    const source = new GatewaySource('A', async (target) => {
      const query = new URLSearchParams(target.split('?')[1])
      const found = times.filter((ms) => !query.has('date:missing') && query.getAll('date').every((bound) => bound.startsWith('ge') === ms >= Date.parse(bound.slice(2))))
      return found.length > 200 ? refusal(400, 'too-costly') : { status: 200, body: { entry: found.map((id) => ({ resource: { resourceType: 'Observation', id } })) } }
    }, 'p', () => 'full')
    const [first, rest] = [await read(source, 'results', 100), await read(source, 'results', 5000)]
    expect([first.hasMore, rest.hasMore, rest.hasGaps]).toEqual([true, false, false])
    expect([...first.records, ...rest.records].map((one) => one.key)).toEqual(times.map((ms) => `Observation/${ms}`))
  })

  test('whose page link has expired still gives the next records', async () => {
    const pageOf = (id: string, next?: string): Answer => ({ status: 200, body: { entry: [{ resource: { resourceType: 'Observation', id } }], link: next && [{ relation: 'next', url: next }] } })
    const answers = [pageOf('new', '?old-link'), refusal(410, 'conflict'), pageOf('new', '?link'), pageOf('old')]
    const source = new GatewaySource('A', async () => answers.shift()!, 'p', () => 'full')
    await read(source, 'vitals', 1)
    expect((await read(source, 'vitals', 1)).records.at(-1)!.key).toBe('Observation/old')
  })

  test.each([
    [refusal(403, 'forbidden'), { coverage: 'none' }], [refusal(400, 'invalid'), { hasGaps: true }], [refusal(404, 'not-supported'), { hasGaps: true }],
    [{ status: 200, body: { entry: [{ resource: { resourceType: 'OperationOutcome', issue: [{ severity: 'warning' }] } }] } }, { hasGaps: true }],
  ])('that answers %j does not give a plain empty list', async (answer, page) => {
    expect(await read(new GatewaySource('A', async () => answer, 'p', () => 'full'), 'allergies', 10)).toMatchObject(page)
  })
})

describe('letters', () => {
  test('HTML keeps its text and structure, and nothing that can run or load', () => {
    const tree = JSON.stringify(safeTree('<title/><p onclick="run()">a &amp; b<script>run()</script><a href="run:">c</a><svg onload="run()"/><i style="text-decoration:line-through">d</i>', 'omitted'))
    expect(tree).not.toContain('run')
    expect(tree).toMatch(/"p".*"a & b","c"," \[omitted\] ".*"s".*"d"/)
  })

  test('text that is not UTF-8 keeps its micro sign', () => {
    expect(textOf({ mediaType: 'text/plain', data: Uint8Array.of(0x35, 0xb5, 0x67) })).toBe('5µg')
  })

  test('a document on another server is reported as unavailable', async () => {
    const [attachment] = attachmentsOf(entry({ resourceType: 'DocumentReference', content: [{ attachment: { url: 'https://archive.example/7.pdf' } }] }))
    expect(await attachment!.open()).toBeNull()
  })
})

test.each([['', true], ['https://own.example/fhir/', true], ['https://other.example/fhir/', false]])('a reference below "%s" means a record of the gateway: %s', async (server, isOwn) => {
  const found: Record<string, Json[]> = {
    DocumentReference: [{ resourceType: 'DocumentReference', id: '1', content: [{ attachment: { url: `${server}Binary/7` } }] }],
    MedicationRequest: [
      { resourceType: 'MedicationRequest', id: '1', medicationReference: { reference: `${server}Medication/7/_history/2`, display: 'As displayed' } },
      { resourceType: 'Medication', id: '7', code: { text: 'Apixaban' } },
    ],
  }
  const bundleOf = (resources: Json[] = []) => ({ entry: resources.map((resource) => ({ fullUrl: `https://own.example/fhir/${resource.resourceType}/${resource.id}`, resource })) })
  const get = async (target: string) => ({ status: 200, body: target === 'Binary/7?patient=p' ? { resourceType: 'Binary', data: btoa('letter') } : bundleOf(found[target.split('?')[0]!]) })
  const chart = await chartOf(new GatewaySource('A', get, 'p', () => 'full'))
  const content = await attachmentsOf(chart.of('letters')[0]!)[0]!.open()
  expect([content && textOf(content), chart.of('medicines')[0]!.title]).toEqual(isOwn ? ['letter', 'Apixaban'] : [null, 'As displayed'])
})

test.each([['completed', '2999-01-01', true], ['completed', '2001-01-01', false], ['stopped', '2999-01-01', false]])('a %s prescription to be taken until %s stays in sight: %s', (status, end, isCurrent) => {
  const found = entry({ resourceType: 'MedicationRequest', status, dosageInstruction: [{ timing: { repeat: { boundsPeriod: { end } } } }] }, 'medicines')
  expect([found.isCurrent, found.badges.length]).toEqual([isCurrent, 1])
})
