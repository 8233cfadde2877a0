/** Draw text with the browser's own fonts, for scripts that the PDF's font does not have. */

export interface TextStyle {
  /** In points, like all lengths here. */
  size: number
  isBold?: boolean
  colour?: string
}
export interface LinePicture {
  text: string
  png: ArrayBuffer
  width: number
}

/** Pixels for each point: 288 dpi. */
const SCALE = 4
/** More than a line's height, because some scripts reach far below the baseline. */
const HEIGHT = 1.7
const FIRST_LETTER_IS_RTL = /^\P{L}*[\p{sc=Arabic}\p{sc=Hebrew}\p{sc=Syriac}\p{sc=Thaana}\p{sc=Nko}\p{sc=Adlam}]/u

function segmentsOf(text: string, granularity: 'word' | 'grapheme'): string[] {
  return Array.from(new Intl.Segmenter(undefined, { granularity }).segment(text), (one) => one.segment)
}

/** Break text into lines between words, and inside a word that is too long for one. */
export function wrap(text: string, fits: (line: string) => boolean): string[] {
  const lines = ['']
  for (const piece of segmentsOf(text, 'word').flatMap((word) => (fits(word) ? word : segmentsOf(word, 'grapheme')))) {
    const last = lines.at(-1)!
    if (!last || !piece.trim() || fits(last + piece)) lines[lines.length - 1] += piece
    else lines.push(piece)
  }
  return lines.map((line) => line.trimEnd())
}

/** Return a picture of each line of a paragraph. */
export async function drawLines(text: string, style: TextStyle, widthMax: number): Promise<LinePicture[]> {
  const font = `${style.isBold ? 'bold ' : ''}${style.size * SCALE}px ${getComputedStyle(document.body).fontFamily}`
  const canvas = document.createElement('canvas')
  const context = canvas.getContext('2d')!
  const direction = FIRST_LETTER_IS_RTL.test(text) ? 'rtl' : 'ltr'
  const prepare = () =>
    Object.assign(context, { font, direction, textAlign: 'left', fillStyle: style.colour ?? 'black' })
  await document.fonts.load(font, text).catch(console.warn) // The device's own fonts are then used.
  prepare()
  const pictures: LinePicture[] = []
  for (const line of wrap(text, (some) => context.measureText(some).width <= widthMax * SCALE)) {
    Object.assign(canvas, { width: context.measureText(line).width + 2 * SCALE, height: style.size * HEIGHT * SCALE })
    prepare() // Resizing has reset the context.
    context.fillText(line, 0, style.size * SCALE)
    const png = await new Promise<Blob | null>((done) => canvas.toBlob(done))
    if (!png) throw new Error('the browser did not draw the text')
    pictures.push({ text: line, png: await png.arrayBuffer(), width: canvas.width / SCALE })
  }
  return pictures
}
