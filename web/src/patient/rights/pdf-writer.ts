/**
 * Lay out paragraphs as a tagged A4 PDF with PDFKit. This module and its fonts are loaded only when they are needed.
 *
 * The embedded font has Latin, Greek and Cyrillic letters. A line in any other script is drawn by the browser, which
 * has the fonts and knows how to shape and order it, and becomes a picture that carries its text.
 */

import regularUrl from '@expo-google-fonts/source-sans-3/400Regular/SourceSans3_400Regular.ttf?url'
import boldUrl from '@expo-google-fonts/source-sans-3/700Bold/SourceSans3_700Bold.ttf?url'
import { type Font, create } from 'fontkit'
import PDFDocument from 'pdfkit'
import { type Bytes, joined } from '../../core/bytes'
import { Unavailable } from '../../core/errors'
import { drawLines } from './text-pictures'

interface Style {
  tag: string
  size: number
  isBold?: boolean
  colour?: string
  spaceBefore?: number
  indent?: number
  /** How much room must be left on the page, so that a heading stays with what follows it. */
  keep?: number
}

const INDENT = 16
const STYLES = {
  title: { tag: 'H1', size: 20, isBold: true },
  heading: { tag: 'H2', size: 14, isBold: true, colour: '#0b4f8a', spaceBefore: 14, keep: 75 },
  name: { tag: 'P', size: 10.5, isBold: true, spaceBefore: 6, keep: 45 },
  related: { tag: 'P', size: 9.5, isBold: true, spaceBefore: 4, keep: 30 },
  text: { tag: 'P', size: 10.5 },
  quotation: { tag: 'BlockQuote', size: 10.5, colour: '#4a3b7a', indent: INDENT },
  danger: { tag: 'P', size: 10.5, isBold: true, colour: '#a30f1f' },
  warning: { tag: 'P', size: 10.5, isBold: true, colour: '#7a4700' },
  small: { tag: 'P', size: 9, colour: '#4a5560' },
} satisfies Record<string, Style>

export interface Paragraph {
  style: keyof typeof STYLES
  text: string
  isIndented?: boolean
}
export interface PdfContent {
  title: string
  /** Repeated on every page. */
  footer: string
  paragraphs: Paragraph[]
}
export interface PdfWords {
  /** Explains the mark beside lines that are pictures. */
  pictures: string
  page(page: number, pages: number): string
}

const MARGINS = { top: 50, left: 50, right: 50, bottom: 70 }
const LINE_HEIGHT = 1.42
const PICTURE_MARK = '†'

async function fetchFont(url: string): Promise<Bytes> {
  const answer = await fetch(url).catch(() => null)
  if (!answer?.ok) throw new Unavailable('a font did not load')
  return new Uint8Array(await answer.arrayBuffer())
}

const linesOf = (text: string) =>
  text
    .normalize()
    .replaceAll('\t', ' ')
    .split(/\r\n|[\n\r\u2028\u2029]/)

class Writer {
  private readonly pdf: PDFKit.PDFDocument
  private readonly root: PDFKit.PDFStructureElement
  private readonly font: Font
  private readonly width: number

  constructor(title: string, language: string, regular: Bytes, bold: Bytes) {
    const tagging = { tagged: true, pdfVersion: '1.7', lang: language, displayTitle: true } as const
    const layout = { size: 'A4', margins: MARGINS, bufferPages: true, font: '' }
    this.pdf = new PDFDocument({ ...tagging, ...layout, info: { Title: title } })
    this.pdf.registerFont('regular', regular).registerFont('bold', bold)
    this.root = this.pdf.struct('Document')
    this.pdf.addStructure(this.root)
    this.font = create(regular) as Font
    this.width = this.pdf.page.width - MARGINS.left - MARGINS.right
  }

  canEmbed(line: string): boolean {
    return [...line].every((character) => this.font.hasGlyphForCodePoint(character.codePointAt(0)!))
  }

  async add(text: string, style: Style): Promise<void> {
    this.pdf.y += style.spaceBefore ?? 0
    this.makeRoom(style.keep ?? 0)
    for (const line of linesOf(text)) {
      this.use(style)
      this.pdf.x = MARGINS.left + (style.indent ?? 0)
      if (!line.trim()) this.pdf.moveDown(0.5)
      else if (this.canEmbed(line)) this.root.add(this.pdf.struct(style.tag, {}, () => void this.pdf.text(line)))
      else await this.addPictures(line, style)
    }
  }

  /** Write the footers, and return the file. */
  async finish(footer: string, words: PdfWords): Promise<Bytes> {
    const { pdf } = this
    const { count } = pdf.bufferedPageRange()
    const [line, width] = [linesOf(footer).join(' '), this.width - 80]
    const [picture] = this.canEmbed(line) ? [] : await drawLines(line, STYLES.small, width)
    for (let page = 0; page < count; page++) {
      pdf.switchToPage(page)
      pdf.page.margins.bottom = 0 // Otherwise text in the margin would start a new page.
      const y = pdf.page.height - 50
      this.use(STYLES.small)
      pdf.markContent('Artifact', { type: 'Pagination' })
      if (picture) pdf.image(picture.png, MARGINS.left, y, { width: picture.width })
      else pdf.text(line, MARGINS.left, y, { width, height: 28, ellipsis: true })
      pdf.text(words.page(page + 1, count), MARGINS.left, y, { width: this.width, align: 'right' })
      pdf.endMarkedContent()
    }
    const chunks: Bytes[] = []
    const ended = new Promise((done, failed) =>
      pdf
        .on('data', (one) => chunks.push(one))
        .on('end', done)
        .on('error', failed),
    )
    this.root.end()
    pdf.end()
    await ended
    return joined(chunks)
  }

  private use({ size, isBold, colour = 'black' }: Style): void {
    this.pdf
      .font(isBold ? 'bold' : 'regular')
      .fontSize(size)
      .fillColor(colour)
  }

  private makeRoom(height: number): void {
    if (this.pdf.y + height > this.pdf.page.height - MARGINS.bottom) this.pdf.addPage()
  }

  private async addPictures(line: string, style: Style): Promise<void> {
    const { pdf } = this
    const indent = style.indent ?? 0
    for (const { text, png, width } of await drawLines(line, style, this.width - indent)) {
      this.makeRoom(style.size * LINE_HEIGHT)
      const { y } = pdf
      const draw = () => {
        pdf.markContent('Span', { actual: text })
        pdf
          .text(PICTURE_MARK, MARGINS.left - 12, y, { lineBreak: false })
          .image(png, MARGINS.left + indent, y, { width })
        pdf.endMarkedContent()
      }
      this.use(style)
      this.root.add(pdf.struct(style.tag, { alt: text, actual: text }, draw))
      pdf.y = y + style.size * LINE_HEIGHT
    }
  }
}

/** Throws Unavailable if the fonts do not load. */
export async function writePdf({ title, footer, paragraphs }: PdfContent, language: string, words: PdfWords) {
  const [regular, bold] = await Promise.all([fetchFont(regularUrl), fetchFont(boldUrl)])
  const writer = new Writer(title, language, regular, bold)
  await writer.add(title, STYLES.title)
  const hasPictures = paragraphs.some(({ text }) => !linesOf(text).every((line) => writer.canEmbed(line)))
  if (hasPictures) await writer.add(`${PICTURE_MARK} ${words.pictures}`, STYLES.small)
  for (const { text, style, isIndented } of paragraphs)
    await writer.add(text, isIndented ? { ...STYLES[style], indent: INDENT } : STYLES[style])
  return writer.finish(footer, words)
}
