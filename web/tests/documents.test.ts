/** The summary quotes each hospital's newest documents, and never says "None recorded" beside one that it has not read. */

import { expect, test, vi } from 'vitest'
import { alertsOf } from '../src/clinical/alerts'
import { Chart } from '../src/clinical/chart.svelte'
import { completenessOf } from '../src/clinical/completeness'
import { dosageText } from '../src/clinical/dosage'
import { type Get, GatewaySource } from '../src/clinical/gateway'
import { withFewSearches } from '../src/clinical/gateway-opening'
import type { Section } from '../src/clinical/sections'
import { criticalOf, seriesOf } from '../src/clinical/series'
import { summaryOf } from '../src/patient/rights/summary-document'
import { described } from './entries'

vi.hoisted(() => vi.stubGlobal('navigator', { languages: ['en-GB'] }))

type Resource = { resourceType: string } & Record<string, unknown>
const coded = (code: string) => ({ coding: [{ code }] })
const ccd = (text: string, day: string, attributes = '') =>
  `<ClinicalDocument><effectiveTime value="${day}"/><component><structuredBody><component><section ${attributes}>
   <code code="48765-2"/><text>${text}</text></section></component></structuredBody></component></ClinicalDocument>`
const filed = (id: string, text: string, contentType = 'text/xml', type = '34133-9') => ({
  resourceType: 'DocumentReference',
  id,
  type: coded(type),
  content: [{ attachment: { contentType, data: btoa(text) } }],
})

/** Open a chart as in an emergency, with one list of records for each hospital. */
async function chartOf(...hospitals: Resource[][]): Promise<Chart> {
  const chart = new Chart()
  for (const [at, records] of hospitals.entries()) {
    const get: Get = async (target) => {
      const query = new URLSearchParams(target.split('?')[1])
      const types = query.get('_type')?.split(',') ?? [target.split('?')[0]]
      const found = [{ resourceType: 'Patient', id: 'p' }, ...records].filter(
        (one) => types.includes(one.resourceType) && (!query.has('type') || JSON.stringify(one).includes('34133-9')),
      )
      const entry = found.slice(0, Number(query.get('_count'))).map((resource) => ({ resource }))
      return {
        status: 200,
        body: { entry, link: entry.length < found.length ? [{ relation: 'next', url: '?page=2' }] : [] },
      }
    }
    await chart.add(withFewSearches(new GatewaySource(`H${at}`, get, 'p', () => 'full'), get, 'p'))
  }
  return chart
}

const quoted = (chart: Chart, name: Section) =>
  chart
    .quotations(name)
    .flatMap(({ section }) =>
      section?.isResolved ? section.entries.map((one) => one.title) : (section?.narrative ?? 'unread'),
    )

test('the newest document of each hospital is quoted, and one without information hides no older one', async () => {
  const chart = await chartOf(
    [
      filed('1', ccd('Outdated', '2019')),
      filed('2', ccd('Penicillin', '2024')),
      filed('3', ccd('Unknown', '2025', 'nullFlavor="NI"')),
    ],
    [filed('1', ccd('Latex', '2020')), { ...filed('2', ccd('Wrong', '2025')), status: 'entered-in-error' }],
  )
  expect(quoted(chart, 'allergies')).toEqual(['Unknown', 'Penicillin', 'Latex'])
  expect(summaryOf(chart, []).paragraphs.map((one) => one.text)).toContain('Penicillin')
  expect(completenessOf(chart, 'medicines').emptiness).toBe('noneRecorded')
})

test('the last document of a day is quoted', async () => {
  const documents = ['08', '17', '09'].map((hour) => filed(hour, ccd(hour, `20240301${hour}00-0500`)))
  expect(quoted(await chartOf(documents), 'allergies')).toEqual(['17'])
})

test('a later "no information", as text or as an entry, hides no allergy', async () => {
  const section = [{ code: coded('48765-2'), entry: [{ reference: 'AllergyIntolerance/a' }] }]
  const entry = [
    { resource: { resourceType: 'Composition', date: '2025', section } },
    { resource: { resourceType: 'AllergyIntolerance', id: 'a', code: coded('no-allergy-info') } },
  ]
  const chart = await chartOf([
    filed('1', ccd('Latex', '2023')),
    filed('2', ccd('Not on file', '2024')),
    filed('3', JSON.stringify({ entry })),
  ])
  expect(quoted(chart, 'allergies')).toEqual(['No information about allergies', 'Not on file', 'Latex'])
})

test('a scan in a CDA envelope is named as not read, but is no failure', async () => {
  const scan =
    '<ClinicalDocument><component><nonXMLBody><text>A scan</text></nonXMLBody></component></ClinicalDocument>'
  expect((await chartOf([filed('1', scan)])).quotations('allergies')).toMatchObject([{ hasFailed: false }])
})

test('a summary is found behind many newer letters', async () => {
  const letters = Array.from({ length: 60 }, (_, at) => filed(`${at}`, 'Dear colleague', 'text/plain', 'letter'))
  expect(quoted(await chartOf([...letters, filed('old', ccd('Latex', '2001'))]), 'allergies')).toEqual(['Latex'])
})

test.each(['text/xml', 'application/pdf'])('a summary that was not read is named: %s', async (type) => {
  const chart = await chartOf([filed('1', '<ClinicalDocument', type)])
  expect([quoted(chart, 'allergies'), completenessOf(chart, 'allergies').emptiness]).toEqual([
    ['unread'],
    'noneVisible',
  ])
})

test('an IPS shows its completed medicines and why a section is empty, as a file or as records', async () => {
  const section = [
    { code: coded('10160-0'), entry: [{ reference: 'MedicationStatement/s' }] },
    { code: coded('48765-2'), emptyReason: coded('unavailable') },
  ]
  const records = [
    { resourceType: 'Composition', id: 'c', section },
    {
      resourceType: 'MedicationStatement',
      id: 's',
      status: 'completed',
      medicationReference: { reference: 'urn:uuid:m' },
    },
    { resourceType: 'Medication', id: 'm', code: { text: 'Bisoprolol' } },
  ]
  const entry = records.map((resource) => ({ fullUrl: `urn:uuid:${resource.id}`, resource }))
  for (const stored of [records, [filed('1', JSON.stringify({ entry }), 'application/fhir+json')]]) {
    const chart = await chartOf(stored)
    expect(quoted(chart, 'medicines')).toEqual(['Bisoprolol'])
    expect(quoted(chart, 'allergies')).toEqual(['The document lists nothing. Its reason: unavailable'])
  }
})

test('an IPS in XML is quoted by its narrative', async () => {
  const section =
    '<section><code><coding><code value="48765-2"/></coding></code><text><div>Latex</div></text></section>'
  const chart = await chartOf([
    filed('1', `<Bundle><entry><resource><Composition>${section}</Composition></resource></entry></Bundle>`),
  ])
  expect(quoted(chart, 'allergies')).toMatchObject([{ children: ['Latex'] }])
})

test('a critical result inside a report raises the alarm in an emergency', async () => {
  const result = {
    resourceType: 'Observation',
    code: { text: 'Potassium' },
    valueInteger: 7,
    interpretation: [coded('HH')],
  }
  const chart = await chartOf([{ resourceType: 'DiagnosticReport', id: '1', contained: [result] }])
  expect(seriesOf(chart.entries).flatMap(criticalOf)).toMatchObject([{ title: 'Potassium' }])
})

test('a dose gets no frequency that contradicts its times or its text', () => {
  expect(dosageText({ timing: { repeat: { count: 1, periodUnit: 'd' } } })).toBe('1×, period unclear')
  const daily = { frequency: 1, period: 1, periodUnit: 'd' } as const
  expect(dosageText({ timing: { repeat: { ...daily, when: ['MORN', 'EVE'] } } })).toBe('every day, morning, evening')
  expect(dosageText({ timing: { repeat: { ...daily, when: ['MORN', 'C'] } } })).toBe('1× a day, morning, with meals')
  expect(dosageText({ text: 'Four times daily', timing: { repeat: { period: 1, periodUnit: 'wk' } } })).toBe(
    'Four times daily\nrecorded period: 1 week',
  )
})

test('a pacemaker stands before an aid', () => {
  const uses = ['Shaver', 'Pacemaker'].map((display) => ({ resourceType: 'DeviceUseStatement', device: { display } }))
  expect(alertsOf(described(...uses)).warnings).toEqual(['Pacemaker', 'Shaver'])
})
