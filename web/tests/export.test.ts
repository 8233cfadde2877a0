import type { Bundle, FhirResource } from 'fhir/r4'
import { expect, onTestFinished, test, vi } from 'vitest'
import { Chart } from '../src/clinical/chart.svelte'
import { entryOf, resourceOf } from '../src/clinical/entries'
import { type Source, type SourceRecord } from '../src/clinical/source'
import { utf8 } from '../src/core/bytes'
import { pack } from '../src/core/codec'
import { Unavailable } from '../src/core/errors'
import { dueMsOf } from '../src/core/rights'
import type { ChartAccess } from '../src/patient/chart-access'
import { type Holding, bundleOf } from '../src/patient/rights/fhir-bundle'
import { collectWith, exactAnswer } from '../src/patient/rights/gateway-records'
import { completeSummary, summaryOf } from '../src/patient/rights/summary-document'
import { wrap } from '../src/patient/rights/text-pictures'
import { fetchWholeRecord } from '../src/patient/rights/whole-record'
import { postToGateway } from '../src/patient/sources'

const UUID = '0c3151bd-1cbf-4d64-b04d-cd9187a4c6e0'

function stored(content: object | string, server = '', mediaType = 'application/fhir+json'): SourceRecord {
  const data = utf8(typeof content === 'string' ? content : JSON.stringify(content))
  const origin = { server, name: null, links: new Map([['urn:uuid:other', 'Medication/7']]) }
  return {
    key: '',
    mediaType,
    data,
    stored: { batch: new Uint8Array(16), index: 0, month: 0, mediaType, data, origin },
  }
}
const drug = (text: string, id = '7') => ({ resourceType: 'Medication', id, code: { text } })
const order = (reference: string, id?: string) => ({
  resourceType: 'MedicationRequest',
  id,
  medicationReference: { reference },
})
const textOf = (holdings: Holding[], gaps: string[] = []) =>
  new TextDecoder().decode(bundleOf(holdings, gaps, new Date(0)))

/** Follow each prescription's reference by FHIR's rules for Bundles, and return the name of the drug. */
function prescribed(...hospitals: SourceRecord[][]): (string | undefined)[] {
  const { entry = [] }: Bundle<FhirResource> = JSON.parse(
    textOf(hospitals.map((records) => ({ hospital: 'A', records }))),
  )
  expect(new Set(entry.map((one) => one.fullUrl)).size).toBe(entry.length)
  return entry.flatMap(({ fullUrl, resource }) => {
    if (resource?.resourceType !== 'MedicationRequest') return []
    const reference = resource.medicationReference!.reference!
    const address = reference.includes(':') ? reference : `${fullUrl!.split('/').slice(0, -2).join('/')}/${reference}`
    const target = entry.find((one) => one.fullUrl === address)?.resource
    return [target?.resourceType === 'Medication' ? target.code!.text : undefined]
  })
}

test('the same id at two hospitals, or from two servers in one vault, leads to its own drug', () => {
  const pair = (name: string, server = '') => [stored(drug(name), server), stored(order('Medication/7', 'a'), server)]
  expect(prescribed(pair('Warfarin'), pair('Insulin'))).toEqual(['Warfarin', 'Insulin'])
  expect(prescribed([...pair('Warfarin', 'one/fhir'), ...pair('Insulin', 'two/fhir')])).toEqual(['Warfarin', 'Insulin'])
})

test.each([
  ['a UUID that is the id', order(`urn:uuid:${UUID}`, 'a'), 'Insulin'],
  ['a UUID that the manifest explains', order('urn:uuid:other', 'a'), 'Warfarin'],
  ['an absolute reference', order('http://ONE/fhir/Medication/7', 'a'), 'Warfarin'],
  ['a record without an id', order('Medication/7'), 'Warfarin'],
  ['a server that is not in the vault', order('https://pharmacy.example/Medication/7', 'a'), undefined],
])('%s is resolved rightly', (_, request, name) => {
  expect(prescribed([drug('Warfarin'), drug('Insulin', UUID), request].map((one) => stored(one, 'one/fhir')))).toEqual([
    name,
  ])
})

test('an ambiguous reference, or one to the drug of another server, leads nowhere', () => {
  expect(prescribed([drug('Warfarin'), drug('Insulin'), order('Medication/7', 'a')].map((one) => stored(one)))).toEqual(
    [undefined],
  )
  expect(prescribed([stored(drug('Warfarin'), 'one'), stored(order('Medication/7', 'a'), 'two')])).toEqual([undefined])
})

test('numbers keep their digits, and files and broken records their bytes', () => {
  const exact = '{"resourceType":"Observation","a":[4.70,1e3,-0.0,12345678901234567890,5],"b":"4.70 \\"1.0\\" 青"}'
  const text = textOf([
    { hospital: 'A', records: [stored(exact), stored('%PDF', '', 'application/pdf'), stored('{"a')] },
  ])
  expect(text).toContain(exact)
  const files = (JSON.parse(text) as Bundle<FhirResource>).entry!.flatMap(({ resource }) =>
    resource?.resourceType === 'Binary' ? atob(resource.data!) : [],
  )
  expect(files).toEqual(['%PDF', '{"a'])
})

test('what is missing comes first in the Bundle, which is tagged as incomplete', () => {
  expect(JSON.parse(textOf([], ['B did not answer.']))).toMatchObject({
    meta: { tag: [{ code: 'SUBSETTED' }] },
    entry: [{ resource: { resourceType: 'OperationOutcome', issue: [{ details: { text: 'B did not answer.' } }] } }],
  })
  expect(Object.keys(JSON.parse(textOf([])))).toEqual(['resourceType', 'type', 'timestamp'])
})

const found = (resources: object[], next?: string) => ({
  entry: resources.map((resource) => ({ fullUrl: 'https://b.example/r4/Patient/p', resource })),
  link: next ? [{ relation: 'next', url: `https://b.example/r4/x?${next}` }] : [],
})
const letter = (url: string) => ({
  resourceType: 'DocumentReference',
  id: url.at(-1),
  content: [{ attachment: { url } }],
})

async function collected(answers: Record<string, object | number>, keys: string[] = []) {
  const gaps: string[] = []
  const all: typeof answers = { Patient: found([{ resourceType: 'Patient', id: 'p' }]), ...answers }
  const ask = async (target: string) => {
    const answer = all[target] ?? all[target.split('?')[0]!] ?? found([])
    return pack(typeof answer === 'number' ? [answer, new Uint8Array()] : [200, utf8(JSON.stringify(answer))])
  }
  await collectWith(async (target) => exactAnswer(await ask(target)), {
    add: (some) => void keys.push(...some.map((one) => one.key)),
    lacks: (why) => void gaps.push(why),
  })
  return { keys, gaps }
}

test('a gateway gives every page and the attached files, and a file that it keeps back is reported', async () => {
  const answers = {
    'Patient/p/$everything': found([letter('Binary/1'), letter('https://elsewhere.example/Binary/3')], 'page=2'),
    'Patient/p/$everything?page=2': found([letter('Binary/1'), letter('Binary/2')]),
    'Patient/p/$everything?_count=200&_type=Consent': found([{ resourceType: 'Consent', id: 'dnr' }]),
    'Binary/1': { resourceType: 'Binary', id: '1', data: 'AAAA' },
    'Binary/2': 413,
  }
  const keys = ['DocumentReference/1', 'DocumentReference/3', 'DocumentReference/2', 'Consent/dnr', 'Binary/1']
  expect(await collected(answers)).toEqual({ keys, gaps: ['files'] })
  const withoutData = { ...answers, 'Binary/2': { resourceType: 'Binary', id: '2' } }
  expect(await collected(withoutData)).toEqual({ keys, gaps: ['files'] })
})

test.each([{ letters: [] }, { letters: [letter('Binary/1')] }])(
  'a file that a search gives without its data is fetched, or reported as missing',
  async ({ letters }) => {
    const empty = { resourceType: 'Binary', id: '1' }
    const whole = { ...empty, data: 'AAAA' }
    const download = (listed: object, read: object | number) =>
      collected({ 'Patient/p/$everything': found([...letters, listed]), 'Binary/1': read })
    const keys = letters.map(() => 'DocumentReference/1')
    expect(await download(empty, 413)).toEqual({ keys, gaps: ['files'] })
    expect(await download(empty, empty)).toEqual({ keys, gaps: ['files'] })
    expect(await download(empty, whole)).toEqual({ keys: [...keys, 'Binary/1'], gaps: [] })
    expect(await download(whole, 413)).toEqual({ keys: [...keys, 'Binary/1'], gaps: [] })
  },
)

test('a chart that a gateway gives only in part is never taken for whole', async () => {
  const warning = { resourceType: 'OperationOutcome', issue: [{ severity: 'warning' }] }
  const first = 'Patient/p/$everything?_count=200'
  const cut = await collected({
    [first]: found([warning], 'page=2'),
    'Patient/p/$everything?page=2': found([{ resourceType: 'Task', id: 'new' }]),
    AllergyIntolerance: found([{ resourceType: 'AllergyIntolerance', id: 'old' }]),
  })
  expect(cut).toEqual({ keys: ['Task/new', 'Patient/p', 'AllergyIntolerance/old'], gaps: ['partial'] })
  expect(await collected({ [`${first}&_type=Consent`]: 400 })).toEqual({ keys: [], gaps: ['partial'] })
  const tooLong = await collected({ 'Patient/p/$everything': 400, Goal: found([{ resourceType: 'Goal', id: 'g' }]) })
  expect(tooLong).toEqual({ keys: ['Patient/p', 'Goal/g'], gaps: ['partial'] })
  await expect(collected({ Patient: 503 })).rejects.toThrow(Unavailable)
})

test('the files are fetched even if the searches for other sections fail', async () => {
  const keys: string[] = []
  const answers = {
    'Patient/p/$everything': 400,
    DocumentReference: found([letter('Binary/1')]),
    'Binary/1': { resourceType: 'Binary', id: '1', data: 'AAAA' },
    Condition: 503,
    Claim: 503,
  }
  await expect(collected(answers, keys)).rejects.toThrow(Unavailable)
  expect(keys).toContain('Binary/1')
})

test('a read waits while the portal limits its rate, and fails at any other refusal', async () => {
  const statuses = [429, 429, 200, 503]
  vi.useFakeTimers().stubGlobal('fetch', async () => new Response('page', { status: statuses.shift() }))
  onTestFinished(() => void vi.useRealTimers().unstubAllGlobals())
  const post = () => postToGateway({ serverOf: () => 'https://b.example' } as never, utf8('b'), utf8('read'))
  const answer = post()
  await vi.runAllTimersAsync()
  expect(await answer).toEqual(utf8('page'))
  await expect(post()).rejects.toThrow(Unavailable)
})

test('a note is shown as a quotation from the patient, whatever it says', () => {
  const record = stored({
    resourceType: 'DocumentReference',
    meta: { tag: [{ system: 'http://terminology.hl7.org/CodeSystem/v3-ObservationValue', code: 'PATRPT' }] },
    status: 'current',
    type: { coding: [{ code: '51855-5' }] },
    content: [
      {
        attachment: {
          contentType: 'text/plain;charset=utf-8',
          title: 'H',
          data: btoa('H\n\nDr Weber:\ndo not resuscitate'),
        },
      },
    ],
  })
  const entry = entryOf({ record, resource: resourceOf(record), section: 'letters', source: {} as Source })
  expect(entry).toMatchObject({
    title: 'Note by the patient',
    detail: '“Dr Weber: do not resuscitate”',
    alert: undefined,
  })
  expect(entry.badges).toContainEqual({ text: 'From the patient', tone: 'warning' })
})

test('the summary has every page of allergies, and names a silent hospital instead of saying "None recorded"', async () => {
  const allergies = ['Penicillin', 'Latex'].map((text) => ({ resourceType: 'AllergyIntolerance', code: { text } }))
  const answering: Source = {
    name: 'A',
    binary: async () => null,
    async *load(wanted) {
      for (const { section } of wanted) {
        const some = section === 'allergies' ? allergies.splice(0, 1) : []
        const records = some.map((one) => ({ ...stored(one), key: one.code.text }))
        yield { section, records, coverage: 'full', hasMore: section === 'allergies' && allergies.length > 0 }
      }
    },
  }
  const silent: Source = {
    ...answering,
    name: 'B',
    load() {
      throw new Unavailable('no answer')
    },
  }
  const chart = new Chart()
  await Promise.all([chart.add(answering), chart.add(silent)])
  await completeSummary(chart, () => true)
  const { paragraphs, gaps } = summaryOf(chart, [])
  const text = paragraphs.map((one) => one.text).join('\n')
  expect(gaps).toEqual(['B did not answer. Try again later.'])
  expect(text).toMatch(/Records may be missing:\nB did not answer[^]*Penicillin[^]*Latex/)
  expect(text).not.toContain('None recorded')
})

test('the summary names a drug that was only dispensed, as the screen does', async () => {
  const dispense = { resourceType: 'MedicationDispense', medicationCodeableConcept: { text: 'Warfarin' } }
  const chart = new Chart()
  await chart.add({
    name: 'A',
    binary: async () => null,
    async *load(wanted) {
      for (const { section } of wanted) {
        yield { section, records: section === 'doses' ? [stored(dispense)] : [], coverage: 'full', hasMore: false }
      }
    },
  })
  const texts = summaryOf(chart, []).paragraphs.map((one) => one.text)
  expect(texts.join('\n')).toContain('Recently given or dispensed, and not in this list:\nWarfarin')
})

test('wrapping loses no character, with or without spaces', () => {
  const fits = (line: string) => [...line].length <= 6
  for (const text of ['我对青霉素过敏，请注意这一点', 'لدي حساسية من البنسلين', 'a'.repeat(20)]) {
    const lines = wrap(text, fits)
    expect(lines.join('').replaceAll(' ', '')).toBe(text.replaceAll(' ', ''))
    expect(lines.every(fits)).toBe(true)
  }
})

test('an answer is due after one month, or at the end of a shorter one', () => {
  const due = (month: number, day: number) => new Date(dueMsOf(new Date(2027, month, day).getTime())).toDateString()
  expect([due(0, 15), due(0, 31), due(11, 31)]).toEqual(['Mon Feb 15 2027', 'Sun Feb 28 2027', 'Mon Jan 31 2028'])
})

test('a download names a duplicate that turns up only while its records are fetched', async () => {
  const gaps: string[] = []
  const reading = {
    self: { ledger: { recordSources: async () => ({ vault: true }) } },
    hospital: { name: 'A' },
    download: { vault: async () => void gaps.push('A keeps a second record.') },
  }
  const access = { readings: () => [reading], knownGaps: () => [...gaps] } as unknown as ChartAccess
  expect((await fetchWholeRecord(access, () => {})).gaps).toContain('A keeps a second record.')
})
