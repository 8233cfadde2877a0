/** What the rows of the summary say, beyond the cases that the gateway shares. */

import type { Dosage } from 'fhir/r4'
import { describe, expect, test, vi } from 'vitest'
import { alertsOf } from '../src/clinical/alerts'
import { allergiesOf } from '../src/clinical/allergies'
import { withContained } from '../src/clinical/contained'
import { dosagesText } from '../src/clinical/dosage'
import { dateText, momentText, quantityText } from '../src/clinical/fhir'
import { type SafeNode, safeTree } from '../src/clinical/html'
import { medicinesOf, unlistedDoses } from '../src/clinical/medicines'
import { attributedTitle } from '../src/clinical/patient-notes'
import { criticalOf, linesOf, seriesOf, trendOf } from '../src/clinical/series'
import { described, entriesFrom, recordOf, rowOf } from './entries'

vi.hoisted(() => {
  vi.stubGlobal('navigator', { languages: ['en-GB'] })
  process.env.TZ = 'Europe/Zurich'
})
vi.setSystemTime('2026-03-10T12:00:00Z')

const coded = (code: string, system = 'http://loinc.org') => ({ coding: [{ system, code }] })
const result = (code: string, more: object) => ({
  resourceType: 'Observation',
  status: 'final',
  code: coded(code),
  effectiveDateTime: '2026-03-09',
  ...more,
})
const order = (more: object) => ({
  resourceType: 'MedicationRequest',
  status: 'active',
  authoredOn: '2026-01-01',
  ...more,
})

test("a time is shown in the reader's zone, which is named", () => {
  expect(
    ['2026-01-14T23:30:00Z', '2026-07-14T10:00:00-04:00', '2026-01-14T23:30', '2026-01-14'].map(momentText),
  ).toEqual([
    '15 Jan 2026, 00:30 CET',
    '14 Jul 2026, 16:00 CEST',
    '14 Jan 2026, 23:30 (time zone not recorded)',
    '14 Jan 2026',
  ])
  expect(dateText('2026-01-14T23:30:00Z')).toBe('15 Jan 2026')
})

describe('a dosage', () => {
  const mg = (value: number, more: Dosage = {}): Dosage => ({
    doseAndRate: [{ doseQuantity: { value, unit: 'mg' } }],
    ...more,
  })

  test('numbers its steps, and joins what is taken together', () => {
    const steps = [mg(10, { sequence: 2 }), mg(40, { sequence: 1 }), mg(40, { sequence: 1 })]
    expect(dosagesText(steps)).toBe('Step 1: 40 mg\nand 40 mg\nStep 2: 10 mg')
    expect(dosagesText([mg(1), mg(2)])).toBe('• 1 mg\n• 2 mg')
  })

  test.each<[Dosage['timing'], string]>([
    [{ repeat: { dayOfWeek: ['sun'], when: ['ACM', 'AFT'] } }, 'Sunday, before breakfast, afternoon'],
    [{ repeat: { count: 4, countMax: 6, boundsDuration: { value: 5, code: 'd' } } }, '4–6× in all, for 5 days'],
    [{ code: coded('QOD') }, '1× every 2 days'],
    [{ code: coded('QID'), repeat: { frequency: 1, period: 1, periodUnit: 'd' } }, '4× a day, 1× a day'],
    [{ code: coded('BID'), repeat: { frequency: 2, period: 1, periodUnit: 'd' } }, '2× a day'],
  ])('spells out the timing %j', (timing, text) => {
    expect(dosagesText([{ timing }])).toBe(text)
  })
})

describe('a medicine', () => {
  const stored = (resource: object, server: string, more: object = {}) => {
    const origin = { server, name: null, links: new Map(), ...more }
    return recordOf(resource, {
      stored: {
        batch: Uint8Array.of(server.length),
        index: 0,
        mediaType: '',
        data: new Uint8Array(),
        month: 0,
        origin,
      },
    })
  }
  const drug = (text: string, id?: string) => ({ resourceType: 'Medication', id, code: { text } })
  const refers = (reference: string) => order({ medicationReference: { reference } })

  test('in a vault is named by the server or the Bundle that it came from', () => {
    const orders = [
      stored(refers('Medication/7'), 'a.example/fhir'),
      stored(refers('Medication/7'), 'pharmacy.example'),
      stored(refers('http://PHARMACY.example/Medication/7'), 'a.example/fhir'),
      stored(refers('urn:uuid:1'), '', { links: new Map([['urn:uuid:1', 'Medication/#5e']]) }),
      stored(refers('Medication/7'), 'c.example'),
      stored(refers('Medication/7'), 'from x'),
    ]
    const drugs = [
      stored(drug('Simvastatin', '7'), 'a.example/fhir'),
      stored(drug('Phenprocoumon', '7'), 'pharmacy.example'),
      stored(drug('Insulin'), '', { name: '#5e' }),
    ]
    expect(
      entriesFrom('A', [...orders, ...drugs])
        .slice(0, orders.length)
        .map((one) => one.title),
    ).toEqual([
      ...['Simvastatin', 'Phenprocoumon', 'Phenprocoumon', 'Insulin'],
      ...Array(2).fill('Medicine whose name is not available'),
    ])
  })

  test('has its strength, even if its name has a digit', () => {
    const ingredient = [
      { itemCodeableConcept: { text: 'colecalciferol' }, strength: { numerator: { value: 50000, code: '[iU]' } } },
    ]
    expect(described({ ...drug('Vitamin D3'), ingredient })[0]!.title).toBe('Vitamin D3, colecalciferol 50000 IU')
  })

  test.each([
    [{ status: 'stopped', authoredOn: '2026-03-01' }, ['Another record says: Stopped']],
    [{ status: 'on-hold', authoredOn: '2025' }, ['Another record says: Paused']],
    [{ doNotPerform: true, authoredOn: '2025' }, ['Another record says: Do not give or perform']],
    [{ dosageInstruction: [{ text: '10 mg' }] }, ['Records differ']],
    [{}, []],
  ])('of which another hospital has %j is labelled %j', (theirs, labels) => {
    const warfarin = { medicationCodeableConcept: { text: 'Warfarin' } }
    const entries = [...described(order(warfarin)), ...entriesFrom('B', [recordOf(order({ ...warfarin, ...theirs }))])]
    const { rows, ended } = medicinesOf(entries)
    expect([rows.map((row) => row.badges.map((one) => one.text)), ended]).toEqual([[labels], []])
  })
})

describe('a result', () => {
  const ucum = (value: number, unit: string, code?: string) => ({
    value,
    unit,
    code,
    system: 'http://unitsofmeasure.org',
  })

  test.each([
    [ucum(15.2, 'mg per dl', 'mg/dL'), { high: ucum(10.5, 'mg/dL', 'mg/dL') }, 'High'],
    [ucum(15.2, 'mg/dl'), { high: ucum(10.5, 'mg/dL') }, 'High'],
    [ucum(5.1, 'g/dL'), { text: '12,0 - 16,0 g/dl' }, 'Low'],
    [ucum(6, 'mg/L'), { text: '<5' }, 'High'],
    [ucum(30, 'mL/min'), { text: '≥ 60 mL/min' }, 'Low'],
    [ucum(-5, 'mmol/L'), { text: '-2 to 2' }, 'Low'],
    [ucum(6500, '/uL'), { text: '4.000-10.000' }, 'Not compared with its range'],
    [ucum(5, 'mU/L'), { high: ucum(1, 'MU/L') }, 'Not compared with its range'],
    [ucum(5.1, 'g/dL'), { text: 'women 12-16, men 13-17' }, 'Not compared with its range'],
  ])('of %j against %j is %s', (valueQuantity, range, flag) => {
    const [entry] = described(result('1', { valueQuantity, referenceRange: [range] }))
    expect(entry!.badges.map((one) => one.text)).toEqual([flag])
  })

  test('has printable units', () => {
    const units = ['[lb_av]', '[pH]', 'mm[Hg]', 'm[IU]/L', '{INR}'].map((code) => quantityText({ value: 1, code }))
    expect(units).toEqual(['1 lb', '1 pH', '1 mmHg', '1 mIU/L', '1 INR'])
  })

  test('raises the alarm for any critical value of the latest time, unless it was replaced', () => {
    const value = (code: string, number: number, status: string, flag: string) =>
      result(code, { status, valueQuantity: { value: number }, interpretation: [coded(flag)] })
    const earlier = { ...value('2', 5, 'final', 'N'), effectiveDateTime: '2026-03-01' }
    const all = seriesOf(
      described(
        value('1', 4, 'final', 'N'),
        value('1', 7, 'final', 'HH'),
        value('2', 9, 'preliminary', 'HH'),
        value('2', 4, 'final', 'N'),
        earlier,
      ),
    )
    expect(all.flatMap(criticalOf).map((one) => one.detail)).toEqual(['7'])
    expect([trendOf(all[1]!), linesOf(all[1]!)[0]!.data.map((one) => one.y)]).toEqual(['down', [5, 4]])
  })

  test('of the laboratory comes before a newer answer to a survey', () => {
    const survey = result('1', { category: [coded('survey')], effectiveDateTime: '2026-03-10' })
    const all = seriesOf(described(survey, result('2', { category: [coded('laboratory')] })))
    expect(all.map(([one]) => one!.title)).toEqual(['2 (LOINC)', '1 (LOINC)'])
  })
})

test('allergy records that contradict each other say so', () => {
  const allergy = (code: object, more: object = {}) => ({ resourceType: 'AllergyIntolerance', code, ...more })
  const entries = described(
    allergy(coded('409137002')),
    allergy(coded('429625007')),
    allergy({ text: 'Penicillin' }, { criticality: 'low' }),
    allergy({ text: 'penicillin' }, { verificationStatus: coded('refuted') }),
  )
  expect(allergiesOf(entries).slice(0, 3).map(rowOf)).toEqual([
    'No known drug allergy | Contradicted by a recorded allergy',
    'No known food allergy',
    'Penicillin | Not stated | Another record says: Refuted | Low risk',
  ])
})

describe('the banner', () => {
  const status = (text: string, effectiveDateTime: string) =>
    result('82810-3', {
      code: { ...coded('82810-3'), text: 'Status' },
      valueCodeableConcept: { text },
      effectiveDateTime,
    })
  const flag = (more: object) => ({ resourceType: 'Flag', status: 'active', code: { text: 'MRSA' }, ...more })

  test.each([
    [[status('Pregnant', '2026-02-01'), status('Not pregnant', '2025-01-01')], ['Status: Pregnant']],
    [[status('Pregnant', '2026-01-01'), status('Not pregnant', '2026-02-01')], []],
    [[status('Pregnant', '2024-01-01')], []],
    [[result('2106-3', { valueCodeableConcept: { text: 'Negative' } })], []],
    [[result('2106-3', { valueCodeableConcept: { text: 'Positive' } })], ['2106-3 (LOINC): Positive']],
    [[flag({ status: 'inactive' })], []],
    [[flag({ period: { start: '2020', end: '2021' } })], ['MRSA (Expired on 2021)']],
    [[flag({ code: { coding: [null] } })], ['Flag (Unusual format: read all fields)']],
  ])('for %j warns of %j', (resources, warnings) => {
    expect(alertsOf(described(...resources)).warnings).toEqual(warnings)
  })
})

describe('a letter', () => {
  const written = (node: SafeNode): string => {
    if (typeof node === 'string') return node
    const inner = node.children.map(written).join('')
    return { s: `~${inner}~`, details: `[${inner}]`, summary: '', strong: '!' }[node.tag] ?? inner
  }

  test.each([
    ['<style>.x{text-decoration:line-through}</style>a<span class="y x">b</span>', 'a~b~'],
    [
      '<style><!-- /* } */ div > p .x, #z {text-decoration-line: line-through} --></style><div><p><i class=x>a</i></p><i class=x>b</i><i id=z>c</i>',
      '~a~b~c~',
    ],
    [
      '<style>p.x{text-decoration:none} .x{text-decoration:line-through}</style><p class=x>a</p><i class=x>b</i>',
      'a~b~',
    ],
    ['<span class="strikethrough">a</span>', '~a~'],
    ['<p hidden>a</p><p style="display: none">b</p><p style="opacity:0.5">c</p>', '[a][b]c'],
    ['<style>tr.old{visibility:hidden}</style><table><tr class=old><td>a</td><td>b</td></tr></table>', '[a][b]'],
    ['<style>td:first-child{text-decoration:line-through}</style>a', '!a'],
    ['<style>@media print{.x{display:none}} a:hover{color:red}</style><p class=x>a</p>', '!a'],
    ['<link rel="stylesheet" href="x.css">a', '!a'],
    ['<style>a:hover{text-decoration:underline}</style>a', 'a'],
  ])('keeps what is struck out or hidden apart, or warns: %s', (html, text) => {
    expect(safeTree(html, '').map(written).join('')).toBe(text)
  })
})

const CRITICAL = { valueInteger: 7, interpretation: [coded('HH')] }
const alarmsOf = (...resources: object[]) =>
  seriesOf(described(...resources).flatMap(withContained))
    .flatMap(criticalOf)
    .map((one) => one.measurement.value)

test('a result that a report contains counts like any other, unless the report is withdrawn', () => {
  const contained = [{ resourceType: 'Observation', id: 'k', status: 'final', code: coded('K'), ...CRITICAL }]
  const report = { resourceType: 'DiagnosticReport', status: 'final', effectiveDateTime: '2026-03-10', contained }
  expect(alarmsOf(result('K', { valueInteger: 4 }), report)).toEqual(['7'])
  expect(alarmsOf(result('K', { valueInteger: 4 }), { ...report, effectiveDateTime: '2026-03-01' })).toEqual([])
  expect(alarmsOf({ ...report, status: 'entered-in-error' })).toEqual([])
})

test.each([
  ['2026-03-09', '2026-03-09T06:00:00Z', ['7']],
  ['2026-03', '2026-03-02', ['7']],
  [undefined, '2026-03-09', ['7']],
  ['2026-03-09T06:00:00Z', '2062-03-08', ['7']],
  ['2026-03-08', '2026-03-09', []],
  ['2026-03-09T05:00:00Z', '2026-03-09T06:00:00Z', []],
])('a critical value that may be the latest is an alarm: %s and %s', (critical, normal, alarms) => {
  const at = (effectiveDateTime: string | undefined, more: object) => result('K', { effectiveDateTime, ...more })
  expect(alarmsOf(at(critical, CRITICAL), at(normal, { valueInteger: 4 }))).toEqual(alarms)
})

test('a flag that is critical only in words is an alarm', () => {
  expect(alarmsOf(result('K', { valueInteger: 7, interpretation: [{ text: 'Panic high' }] }))).toEqual(['7'])
})

test('a stop of another form of the drug is named in the label', () => {
  const drug = (text: string, more = {}) => order({ medicationCodeableConcept: { text }, ...more })
  const cream = drug('Hydrocortisone cream', { status: 'stopped', authoredOn: '2026-03-01' })
  const [row] = medicinesOf(described(drug('Hydrocortisone 10 mg tablet'), cream)).rows
  expect(row!.badges.map((one) => one.text)).toEqual(['Another record says: Stopped (Hydrocortisone cream)'])
})

test('a drug that was only dispensed or given is named beside the list', () => {
  const given = (text: string, effectiveDateTime: string, status = 'completed') => ({
    resourceType: 'MedicationAdministration',
    medicationCodeableConcept: { text },
    effectiveDateTime,
    status,
  })
  const doses = described(
    ...['Enoxaparin', 'Enoxaparin 40 mg', 'Ramipril'].map((one) => given(one, '2026-03-09')),
    given('Insulin', '2026-03-09', 'not-done'),
    given('Morphine', '2025-01-01'),
    given('Baclofen', '2025-01-01', 'in-progress'),
  )
  const orders = described(order({ medicationCodeableConcept: { text: 'Ramipril 5 mg' } }))
  expect(unlistedDoses(orders, doses).map((one) => one.title)).toEqual(['Enoxaparin', 'Baclofen'])
})

const HERS = { meta: { tag: coded('PATRPT', 'http://terminology.hl7.org/CodeSystem/v3-ObservationValue').coding } }
const FROM_HER = { text: 'From the patient', tone: 'warning' }

test("the results in a patient's own report are labelled as hers", () => {
  const contained = [result('K', { valueInteger: 4, meta: { tag: [{ code: 'other' }] } })]
  const [, inner] = described({ resourceType: 'DiagnosticReport', contained, ...HERS }).flatMap(withContained)
  expect(inner!.badges).toContainEqual(FROM_HER)
})

test("a stop from the patient keeps its label's tone, by which the notes below the medicines choose labels", () => {
  expect(described(order({ status: 'stopped', ...HERS }))[0]!.badges).toContainEqual(FROM_HER)
})

test("the patient's own record does not label an allergy as refuted", () => {
  const allergy = { resourceType: 'AllergyIntolerance', code: { text: 'Penicillin' } }
  const [recorded] = allergiesOf(described(allergy, { ...allergy, verificationStatus: coded('refuted'), ...HERS }))
  expect(rowOf(recorded!)).not.toContain('Refuted')
})

test('the banner says that a denial of allergies comes from the patient', () => {
  const denial = { resourceType: 'AllergyIntolerance', code: { text: 'No known allergies' } }
  const titles = described(denial, { ...denial, ...HERS }).map(attributedTitle)
  expect(titles).toEqual(['No known allergies', 'No known allergies (From the patient)'])
})
