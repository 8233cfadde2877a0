/** Draw the pages of a PDF with PDF.js. Its scripting engine is not shipped, and links and forms are only drawn. */

import { PDFWorker, getDocument } from 'pdfjs-dist/legacy/build/pdf.mjs'
import { type Bytes } from '../core/bytes'

declare const trustedTypes: { createPolicy<P>(name: string, policy: P): P } | undefined

/** vite.config.ts copies the worker, the decoders for scans, the character maps and the symbol fonts here. */
const FILES = new URL('./pdf/', location.href).href
const LONG_SIDE_PX = 2000
const own = { createScriptURL: (_: string) => `${FILES}worker.js` }
const policy = typeof trustedTypes === 'undefined' ? own : trustedTypes.createPolicy('pdf-worker', own)

export interface Pdf {
  pages: number
  /** Draw a page, counted from 1, and return its text. */
  draw(number: number, canvas: HTMLCanvasElement): Promise<string>
}

/** The document has its own worker, which ends with `closed`. */
export async function openPdf(data: Bytes, closed: AbortSignal): Promise<Pdf> {
  closed.throwIfAborted()
  const port = new Worker(policy.createScriptURL(''), { type: 'module' })
  closed.addEventListener('abort', () => port.terminate())
  const broken = new Promise<never>((_, fail) => port.addEventListener('error', fail))
  const loading = getDocument({ data: data.slice(), worker: PDFWorker.create({ port }), useWasm: false, wasmUrl: FILES, standardFontDataUrl: FILES, cMapUrl: `${FILES}cmaps/`, stopAtErrors: true })
  const document = await Promise.race([loading.promise, broken])
  return {
    pages: document.numPages,
    async draw(number, canvas) {
      const page = await document.getPage(number)
      const { width, height } = page.getViewport({ scale: 1 })
      const viewport = page.getViewport({ scale: LONG_SIDE_PX / Math.max(width, height) })
      Object.assign(canvas, { width: viewport.width, height: viewport.height })
      await page.render({ canvas, viewport }).promise
      return (await page.getTextContent()).items.map((item) => ('str' in item ? item.str + (item.hasEOL ? '\n' : '') : '')).join('')
    },
  }
}
