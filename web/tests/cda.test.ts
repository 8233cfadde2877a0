import { expect, test } from 'vitest'
import { attachmentsOf, fileRecordsOf, textOf } from '../src/clinical/attachments'
import { readCda } from '../src/clinical/cda'
import type { Entry } from '../src/clinical/entries'

const HEADER = `<title>Discharge letter</title><effectiveTime value="20240305101500+0100"/>
  <recordTarget><patientRole><patient><name><given>Ann</given><family>Example</family></name>
  <birthTime value="19800203"/></patient></patientRole></recordTarget>`
const documentOf = (body: string) =>
  `<ClinicalDocument xmlns="urn:hl7-org:v3">${HEADER}<component>${body}</component></ClinicalDocument>`
const withSection = (section: string) =>
  readCda(documentOf(`<structuredBody><component><section>${section}</section></component></structuredBody>`), 'image')!

test('the header and nested sections are read, with their confidentiality', () => {
  const inner = '<component><section><title>Mood</title><confidentialityCode code="R"/></section></component>'
  expect(withSection(`<title>History</title><text>None.</text><entry/>${inner}`)).toMatchObject({
    title: 'Discharge letter',
    date: '2024-03-05',
    patients: [{ name: 'Ann Example', birthDate: '1980-02-03' }],
    isExamined: true,
    sections: [
      {
        title: 'History',
        narrative: ['None.'],
        isRestricted: false,
        sections: [{ title: 'Mood', isRestricted: true }],
      },
    ],
  })
})

test('deleted text is struck out, and nothing that could run or load is kept', () => {
  const text = `<content revised="delete">5 mg</content><linkHtml href="javascript:run()">link</linkHtml>
    <script src="run">x</script><table onclick="run()"><tr><td colspan="2" style="run">y</td></tr></table>
    <renderMultiMedia referencedObject="run"/>`
  const shown = JSON.stringify(withSection(`<text>${text}</text>`).sections[0]!.narrative)
  expect(shown).not.toMatch(/run|script/)
  expect(shown).toMatch(/"s","children":\["5 mg"\].*"link".*"td","spans":\{"colspan":2\}.*\[image\]/)
})

test('an unstructured document gives its file, and does not count as examined', () => {
  const found = readCda(documentOf('<nonXMLBody><text representation="B64">d2Vs\nbA==</text></nonXMLBody>'), '')!
  expect([textOf(found.file!), found.isExamined]).toEqual(['well', false])
  expect(readCda(documentOf('<nonXMLBody><text><reference value="a.pdf"/></text></nonXMLBody>'), '')!.file).toBeNull()
})

test('other XML is not a CDA document, and entities are not expanded', () => {
  expect(readCda('<letter/>', '')).toBeNull()
  expect(() => readCda(`<!DOCTYPE a [<!ENTITY b "c">]>${documentOf('&b;')}`, '')).toThrow(/entity/i)
})

test('UTF-16 is recognised without a byte order mark', () => {
  expect(textOf({ mediaType: 'text/xml', data: Uint8Array.of(0, 0x3c, 1, 0x42) })).toBe('<ł')
})

test('a large file in a vault is put together from its parts, which are erased with its document', async () => {
  const part = (id: string) => ({ url: 'urn:p2pledger:file-part', valueReference: { reference: `Binary/${id}` } })
  const binary = { resourceType: 'Binary', contentType: 'text/plain', _data: { extension: [part('f.0'), part('f.1')] } }
  const held = new Map(Object.entries({ f: JSON.stringify(binary), 'f.0': 'first ', 'f.1': 'second' }))
  const fetch = (key: string) =>
    held.has(key) ? { key, mediaType: 'application/fhir+json', data: new TextEncoder().encode(held.get(key)) } : null
  const resource = { resourceType: 'DocumentReference', content: [{ attachment: { url: 'Binary/f' } }] }
  const entry = { resource, record: {}, source: { binary: fetch } } as unknown as Entry
  expect(textOf((await attachmentsOf(entry)[0]!.open())!)).toBe('first second')
  expect((await fileRecordsOf(entry)).map((one) => one.key)).toEqual(['f', 'f.0', 'f.1'])
  held.delete('f.1')
  expect(await attachmentsOf(entry)[0]!.open()).toBeNull()
})

test.each([
  ['', 'https://tal.example/fhir/Binary/1', false],
  ['tal.example/fhir', 'Binary/1', false],
  ['', 'https://berg.example/fhir/Binary/1', true],
  ['', 'Binary/1', true],
])('a record from "%s" with a link to %s shows and erases the file from berg: %s', async (server, url, isOwn) => {
  const data = new TextEncoder().encode(JSON.stringify({ resourceType: 'Binary', data: btoa('scan') }))
  const file = { mediaType: 'application/fhir+json', data, stored: { origin: { server: 'berg.example/fhir' } } }
  const resource = { resourceType: 'DocumentReference', content: [{ attachment: { url } }] }
  const record = { stored: { origin: { server, links: new Map() } } }
  const entry = { resource, record, source: { binary: () => file } } as unknown as Entry
  expect((await attachmentsOf(entry)[0]!.open()) !== null).toBe(isOwn)
  expect(await fileRecordsOf(entry)).toEqual(isOwn ? [file] : [])
})

test('text is decoded as its XML declaration says', () => {
  const declaration = new TextEncoder().encode('<?xml version="1.0" encoding="ISO-8859-2"?>')
  expect(textOf({ mediaType: 'text/xml', data: Uint8Array.of(...declaration, 0xb3) })).toMatch(/ł$/)
})
