/** What the PDF summary says. It applies the rules of the summary on the screen, and leaves the layout to pdf-writer.ts. */

import type { Patient } from 'fhir/r4'
import { alertsOf } from '../../clinical/alerts'
import { allergiesOf } from '../../clinical/allergies'
import { type Chart } from '../../clinical/chart.svelte'
import { completenessOf } from '../../clinical/completeness'
import type { Quotation } from '../../clinical/documents'
import type { SafeNode } from '../../clinical/html'
import { type Badge, type Entry, dangerousFirst } from '../../clinical/entries'
import { dateText, identityOf, joinTexts, momentText } from '../../clinical/fhir'
import { medicinesOf, unlistedDoses, unmatchedStops } from '../../clinical/medicines'
import { noteTextOf } from '../../clinical/patient-notes'
import { SECTIONS, SELECTORS, type Section } from '../../clinical/sections'
import { type Series, criticalOf, latestOf, seriesOf } from '../../clinical/series'
import { clinicalWords } from '../../clinical/words'
import { shown } from '../../words'
import type { Paragraph, PdfContent } from './pdf-writer'
import { rightsWords } from './words'

const PRINTED: Section[] = [
  'alerts',
  'allergies',
  'medicines',
  'problems',
  'results',
  'vitals',
  'vaccinations',
  'visits',
  'letters',
  'other',
  'family',
]
const ESSENTIAL = SECTIONS.filter((one) => SELECTORS[one].isEssential)
const POLL_MS = 100

const paragraph = (style: Paragraph['style'], text: unknown): Paragraph[] => (text ? [{ style, text: `${text}` }] : [])

/** Wait for the chart, try again what has failed, and load the essential sections to their end. */
export async function completeSummary(chart: Chart, isWanted: () => boolean): Promise<void> {
  await chart.retry()
  while (isWanted()) {
    const unfinished = ESSENTIAL.filter((one) => chart.status(one).hasMore)
    if (chart.isLoading) await new Promise((done) => setTimeout(done, POLL_MS))
    else if (unfinished.length) await chart.loadOlder(unfinished)
    else return
  }
}

function labelsOf(badges: readonly Badge[]): Paragraph[] {
  const has = (tone: Badge['tone']) => badges.some((one) => one.tone === tone)
  const text = badges.map((one) => one.text).join(' · ')
  return paragraph(has('danger') ? 'danger' : has('warning') ? 'warning' : 'text', text)
}

function rowOf(entry: Entry, badges: readonly Badge[] = [], style: Paragraph['style'] = 'name'): Paragraph[] {
  const { title, measurement, date, source } = entry
  const note = noteTextOf(entry.resource)
  const range = measurement?.range && `${clinicalWords.columns.range}: ${measurement.range}`
  return [
    ...paragraph(style, title),
    ...labelsOf([...badges, ...entry.badges]),
    ...paragraph(note === undefined ? 'text' : 'quotation', note ?? entry.detail),
    ...paragraph('small', range),
    ...paragraph('small', joinTexts([measurement ? momentText(date) : dateText(date), source.name], ' · ')),
  ]
}

function noteOf(text: string, entries: readonly Entry[]): Paragraph[] {
  return [...paragraph('warning', entries.length && text), ...entries.flatMap((one) => rowOf(one, [], 'related'))]
}

function latestValuesOf(series: Series): Paragraph[] {
  const { values, replaced } = latestOf(series)
  const earlier = replaced.map((one) => clinicalWords.replacedValue(one.measurement.value || clinicalWords.noValue))
  return [...values.flatMap((one) => rowOf(one)), ...earlier.flatMap((one) => paragraph('small', one))]
}

function contentsOf(chart: Chart, section: Section): { rows: Paragraph[]; ended: Entry[] } {
  if (section === 'alerts') {
    const { current, ended } = alertsOf(chart.entries)
    return { rows: current.flatMap((one) => rowOf(one)), ended }
  }
  if (section === 'medicines') {
    const { rows, ended } = medicinesOf(chart.of(section))
    const drugs = rows.map(({ lead, badges, others }) => [
      rowOf(lead, badges),
      ...others.map((one) => rowOf(one, [], 'related').map((line) => ({ ...line, isIndented: true }))),
    ])
    const stops = noteOf(clinicalWords.unmatchedStops, unmatchedStops(chart.of(section)))
    const doses = noteOf(clinicalWords.unlistedDoses, unlistedDoses(chart.of(section), chart.of('doses')))
    return { rows: [...drugs.flat(2), ...stops, ...doses], ended }
  }
  const entries = section === 'allergies' ? allergiesOf(chart.of(section)) : chart.of(section)
  const series = section === 'results' || section === 'vitals' ? seriesOf(entries) : []
  const listed = entries.filter((one) => one.isCurrent && !(series.length && one.measurement)).sort(dangerousFirst)
  return {
    rows: [...series.flatMap(latestValuesOf), ...listed.flatMap((one) => rowOf(one))],
    ended: entries.filter((one) => !one.isCurrent),
  }
}

function plainText(node: SafeNode): string {
  if (typeof node === 'string') return node.replace(/\s+/g, ' ')
  const inner = node.children.map(plainText).join('')
  if (['s', 'del', 'details'].includes(node.tag)) return `[${clinicalWords.documents.deleted(inner)}]`
  if (['td', 'th'].includes(node.tag)) return `${inner.trim()} | `
  if (node.tag === 'sup') return `^${inner}`
  return /^(b|strong|i|em|u|ins|sub)$/.test(node.tag) ? inner : `\n${inner}\n`
}

function quoted(chart: Chart, { document, section, birthDate }: Quotation): Paragraph[] {
  const told = clinicalWords.documents
  const source = joinTexts([document.title, document.source.name, dateText(document.date), section?.title], ' · ')
  if (!section) return paragraph('small', `${told.unread} ${source}`)
  const text = section.narrative
    .map(plainText)
    .join('')
    .replace(/[ |]*\n\s*/g, '\n')
    .trim()
  return [
    ...paragraph('related', `${told.from} ${source}`),
    ...paragraph('danger', birthDate && !chart.mayBeBornOn(birthDate) && told.otherBirth(dateText(birthDate))),
    ...section.entries.flatMap((one) => rowOf(one)),
    ...paragraph('quotation', !section.isResolved && (text || clinicalWords.letter.noNarrative)),
  ]
}

function sectionOf(chart: Chart, section: Section, hasGaps: boolean): Paragraph[] {
  const { rows, ended } = contentsOf(chart, section)
  rows.push(...chart.quotations(section).flatMap((one) => quoted(chart, one)))
  const { failed, hasMore, mayLackTests, emptiness } = completenessOf(chart, section)
  const isEmpty = !rows.length && !ended.length
  const empty = clinicalWords.empty[hasGaps && emptiness === 'noneRecorded' ? 'noneVisible' : emptiness]
  const endedText = ({ title, badges, date, source }: Entry) =>
    joinTexts([title, badges[0]?.text, dateText(date), source.name], ' · ')
  return [
    ...paragraph('heading', clinicalWords.sections[section]),
    ...paragraph('warning', failed.length && clinicalWords.missing(shown.list(failed))),
    ...paragraph('warning', mayLackTests && clinicalWords.mayLackTests),
    ...paragraph('text', isEmpty ? !failed.length && empty : !rows.length && clinicalWords.noneCurrent),
    ...rows,
    ...paragraph('related', ended.length && clinicalWords.ended(ended.length)),
    ...paragraph('small', SELECTORS[section].isEssential && ended.map(endedText).join('\n')),
    ...paragraph('small', hasMore && rightsWords.pdf.older),
  ]
}

function identityIn(chart: Chart): { line: string; paragraphs: Paragraph[] } {
  const records = chart.of('patient').filter((one) => one.resource)
  const identities = records.map((one) => ({ ...identityOf(one.resource as Patient), hospital: one.source.name }))
  const { name, birthDate, gender } = identities[0] ?? identityOf({})
  const born = birthDate && clinicalWords.born(dateText(birthDate))
  const numbers = identities.map((one) => one.number && `${clinicalWords.number(one.number)} (${one.hospital})`)
  const birthDates = [...new Set(identities.map((one) => one.birthDate).filter(Boolean))]
  const paragraphs = [
    ...paragraph('heading', name || clinicalWords.nameless),
    ...paragraph('text', joinTexts([born, gender, ...numbers], ' · ')),
    ...paragraph('warning', identities.some((one) => one.isDeceased) && clinicalWords.deceased),
    ...paragraph('danger', birthDates.length > 1 && clinicalWords.mismatch(shown.list(birthDates.map(dateText)))),
  ]
  return { line: joinTexts([name, born], ' · '), paragraphs }
}

/** `known` are sentences about missing records that the chart does not know of. The result has all such sentences. */
export function summaryOf(chart: Chart, known: readonly string[]): PdfContent & { gaps: string[] } {
  const answered = new Set(chart.entries.map((one) => one.source.name))
  const failed = new Set(SECTIONS.flatMap((one) => chart.status(one).failed))
  const whyMissing = (name: string) =>
    failed.has(name) ? (answered.has(name) ? 'partial' : 'silent') : answered.has(name) ? null : 'nothing'
  const missing = [...chart.hospitals, ...failed].flatMap((name) => {
    const why = whyMissing(name)
    return why ? rightsWords.gaps[why](name) : []
  })
  const gaps = [...new Set([...missing, ...known])]
  const identity = identityIn(chart)
  const critical = seriesOf(chart.entries).flatMap(criticalOf)
  const alarmOf = ({ title, measurement, date, source }: (typeof critical)[number]) =>
    `${clinicalWords.critical} ${title} ${measurement.value} · ${momentText(date)} · ${source.name}`
  const asOf = momentText(new Date(chart.loadedMs ?? Date.now()).toISOString())
  const made = rightsWords.pdf.made(shown.list([...answered]) || '–', asOf)
  const paragraphs = [
    ...identity.paragraphs,
    ...paragraph('small', `${made} ${rightsWords.pdf.selection} ${clinicalWords.unreviewed}`),
    ...paragraph('warning', gaps.length && [rightsWords.download.incomplete, ...gaps].join('\n')),
    ...critical.flatMap((one) => paragraph('danger', alarmOf(one))),
    ...PRINTED.flatMap((section) => sectionOf(chart, section, gaps.length > 0)),
  ]
  return { title: rightsWords.pdf.title, footer: identity.line, paragraphs, gaps }
}
