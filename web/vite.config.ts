import { readFileSync, writeFileSync } from 'node:fs'
import { brotliCompressSync } from 'node:zlib'
import { svelte } from '@sveltejs/vite-plugin-svelte'
import { type Plugin, defineConfig } from 'vite'
import { LANGUAGES, type Sentences, sentencesIn, writeModules } from './i18n.ts'

writeModules()

/** The service worker, with the names of this build's files. Its address names the one language that it keeps. */
const worker: Plugin = {
  name: 'worker',
  enforce: 'post',
  generateBundle(_, bundle) {
    const names = Object.keys(bundle).filter((name) => /\.(js|css)$|latin-wght/.test(name)).sort()
    const files = ['./', 'icon.svg', ...names.filter((name) => !name.startsWith('assets/words/'))]
    const partsIn = (language: string) => ({
      file: names.find((name) => name.startsWith(`assets/words/${language}-`)),
      words: (sentencesIn(language).notices as Sentences | undefined)?.worker ?? {},
    })
    const source = [
      `const LANGUAGES = ${JSON.stringify(Object.fromEntries(LANGUAGES.map((language) => [language, partsIn(language)])))}`,
      `const OWN = LANGUAGES[new URL(location).searchParams.get('language')] ?? LANGUAGES.en`,
      `const FILES = [...${JSON.stringify(files)}, OWN.file]`,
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
    for (const name of Object.keys(bundle).filter((one) => /\.(js|css)$/.test(one))) writeFileSync(`${dir}/${name}.br`, brotliCompressSync(readFileSync(`${dir}/${name}`)))
  },
}

export default defineConfig({
  plugins: [svelte(), worker, compressed],
  base: './',
  build: {
    target: 'es2022',
    assetsInlineLimit: 0,
    cssCodeSplit: false,
    modulePreload: { polyfill: false },
    reportCompressedSize: true,
    rolldownOptions: {
      output: { chunkFileNames: ({ name }) => `assets/${LANGUAGES.includes(name) ? 'words/' : ''}[name]-[hash].js` },
    },
  },
})
