import { readFileSync, readdirSync, writeFileSync } from 'node:fs'
import { brotliCompressSync, constants } from 'node:zlib'
import { svelte } from '@sveltejs/vite-plugin-svelte'
import { type Plugin, defineConfig } from 'vite'
import { devServer } from './dev-server.ts'
import { LANGUAGES, LOADED_APART, type Sentences, sentencesIn, writeModules } from './i18n.ts'
import { withoutHydration } from './without-hydration.ts'

writeModules()

/** Large libraries, which only an open chart needs. They are not stored for offline use. */
const LIBRARIES = ['pdf-writer', 'plot', 'pdf', 'html', 'cda']
const PDF_FILES = {
  'worker.js': 'legacy/build/pdf.worker.min.mjs',
  'jbig2_nowasm_fallback.js': 'wasm/jbig2_nowasm_fallback.js',
  'openjpeg_nowasm_fallback.js': 'wasm/openjpeg_nowasm_fallback.js',
  'FoxitSymbol.pfb': 'standard_fonts/FoxitSymbol.pfb',
  'FoxitDingbats.pfb': 'standard_fonts/FoxitDingbats.pfb',
  'LICENSE_JBIG2.txt': 'wasm/LICENSE_JBIG2',
  'LICENSE_OPENJPEG.txt': 'wasm/LICENSE_OPENJPEG',
  'LICENSE_FOXIT.txt': 'standard_fonts/LICENSE_FOXIT',
  // Without these, text in a Japanese, Chinese or Korean font that is not embedded is left out in silence.
  ...Object.fromEntries(readdirSync('node_modules/pdfjs-dist/cmaps').map((name) => [`cmaps/${name}`, `cmaps/${name}`])),
}

/** The files that PDF.js fetches by name (src/clinical/pdf.ts), with their sources. */
const COPIED = Object.fromEntries(Object.entries(PDF_FILES).map(([name, path]) => [`pdf/${name}`, `node_modules/pdfjs-dist/${path}`]))

const pdfFiles: Plugin = {
  name: 'pdf-files',
  generateBundle() {
    for (const [fileName, path] of Object.entries(COPIED)) this.emitFile({ type: 'asset', fileName, source: readFileSync(path) })
  },
}

/** The service worker, with the names of this build's files. Its address names the one language that it keeps. */
const worker: Plugin = {
  name: 'worker',
  enforce: 'post',
  generateBundle(_, bundle) {
    const names = Object.keys(bundle).filter((name) => /\.(js|css)$|latin-wght/.test(name)).sort()
    const files = ['./', 'icon.svg', ...names.filter((name) => !/^(assets\/(words|libraries)|pdf)\//.test(name))]
    const partsIn = (language: string) => ({
      files: names.filter((name) => name.startsWith(`assets/words/${language}-`) || ['clinical', 'consents'].some((area) => name.startsWith(`assets/words/${area}/${area}-${language}-`))),
      words: (sentencesIn(language).notices as Sentences | undefined)?.worker ?? {},
    })
    const source = [
      `const LANGUAGES = ${JSON.stringify(Object.fromEntries(LANGUAGES.map((language) => [language, partsIn(language)])))}`,
      `const OWN = LANGUAGES[new URL(location).searchParams.get('language')] ?? LANGUAGES.en`,
      `const FILES = [...${JSON.stringify(files)}, ...OWN.files]`,
      'const WORDS = OWN.words',
      readFileSync('src/worker.js', 'utf8'),
    ]
    this.emitFile({ type: 'asset', fileName: 'worker.js', source: source.join('\n') })
  },
}

/** For p2pledger/portal/compressed.py. */
const compressed: Plugin = {
  name: 'compressed',
  writeBundle({ dir }, bundle) {
    for (const name of Object.keys(bundle).filter((one) => /\.(js|css)$/.test(one))) {
      const params = { [constants.BROTLI_PARAM_QUALITY]: name.includes('pdf') ? 6 : 11 } // The best quality would take seconds for PDF.js.
      writeFileSync(`${dir}/${name}.br`, brotliCompressSync(readFileSync(`${dir}/${name}`), { params }))
    }
  },
}

function folderOf(chunk: string): string {
  const area = ['staff', ...LOADED_APART].find((one) => LANGUAGES.some((language) => chunk === `${one}-${language}`))
  if (area) return `words/${area}/`
  return LANGUAGES.includes(chunk) ? 'words/' : LIBRARIES.includes(chunk) ? 'libraries/' : ''
}

/** Scope a component's styles by its number among the components, which compresses better than a hash. */
const COMPONENTS = readdirSync('src', { recursive: true, encoding: 'utf8' }).filter((name) => name.endsWith('.svelte')).sort()
function cssHash({ filename, hash }: { filename: string; hash: (text: string) => string }): string {
  const at = COMPONENTS.findIndex((name) => filename.endsWith(`src/${name}`))
  return `s-${at < 0 ? hash(filename) : at}`
}

export default defineConfig({
  plugins: [svelte({ compilerOptions: { runes: true, discloseVersion: false, cssHash } }), withoutHydration, pdfFiles, worker, compressed, devServer(COPIED)],
  base: './',
  build: {
    target: 'es2022',
    assetsInlineLimit: 0,
    cssCodeSplit: false,
    modulePreload: { polyfill: false },
    reportCompressedSize: true,
    rolldownOptions: {
      output: {
        // A patient loads nearly all of these modules anyway, and they compress better as two files than as a dozen.
        codeSplitting: {
          groups: [
            { name: 'first', tags: ['$initial'], priority: 2 },
            { name: 'patient', test: /src\/(screens|core\/opening|parts\/Table|patient\/sign-in\/(copying|way-back))\.(ts|svelte)$/, priority: 1 },
            // The same goes for what her later screens, an open chart and the consoles share.
            { name: 'shared', test: /src\/(patient\/(sources|carers\/appointments|rights\/words)|parts\/Slip|clinical\/(entries|Summary|federation|gateway-opening)|core\/(care-links|rights)|staff\/shares)\.(ts|svelte)$/ },
            { name: 'phrase', test: /src\/(core\/phrase\.ts|patient\/(ReadWallet|sign-in\/CopyStatus)\.svelte)$/ },
          ],
        },
        chunkFileNames: ({ name }) => `assets/${folderOf(name)}[name]-[hash].js`,
      },
    },
  },
})
