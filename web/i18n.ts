/** Turns the catalogue of sentences (p2pledger/health/i18n) into typed modules in src/words, one per language. */

import { existsSync, mkdirSync, readFileSync, readdirSync, writeFileSync } from 'node:fs'

export interface Sentences { [key: string]: string | Sentences }

export const LANGUAGES = ['en', 'de', 'fr', 'it', 'es']
const CATALOGUE = new URL('../p2pledger/health/i18n/', import.meta.url)
const MODULES = new URL('src/words/', import.meta.url)
/** Areas that are a download of their own, for the screens that need them. */
export const LOADED_APART = ['clinical', 'consents', 'network']
/** Areas that come in the download of another, because the same screens need them. */
const LOADED_WITH: Record<string, string[]> = { clinical: ['chart', 'rights', 'sources'], consents: ['block', 'carers', 'freeze', 'help', 'signin', 'trust'] }
/** Areas that the patient's screens do not use, or load apart. */
const NOT_IN_PAGES = ['accounting', 'effects', 'staff', 'terms', 'wallet', ...LOADED_APART, ...Object.values(LOADED_WITH).flat()]
const PLACEHOLDER = /\{(\w+)\}/g
const NOTE = '// Written by web/i18n.ts from p2pledger/health/i18n. Change the sentences there.\n'

const readArea = (area: string, language: string): Sentences => JSON.parse(readFileSync(new URL(`${area}/${language}.json`, CATALOGUE), 'utf8'))
const staffSentencesIn = (language: string): Sentences => ({ ...readArea('staff', language), terms: readArea('terms', language) })

const sentencesApart = (area: string, language: string): Sentences => ({ ...readArea(area, language), ...Object.fromEntries((LOADED_WITH[area] ?? []).map((one) => [one, readArea(one, language)])) })

/** Return the patient's sentences by area, with those of `common` at the top level. */
export function sentencesIn(language: string): Sentences {
  const isArea = (name: string) => existsSync(new URL(`${name}/en.json`, CATALOGUE)) && !NOT_IN_PAGES.includes(name)
  const areas = readdirSync(CATALOGUE).filter(isArea).sort()
  const { common, ...others } = Object.fromEntries(areas.map((area) => [area, readArea(area, language)]))
  delete (others.notices as Sentences).mail // Only the server writes e-mails.
  return { ...common, ...others }
}

const keysOf = (group: Sentences) => Object.keys(group).sort().join(', ')
const placeholdersOf = (text: string) => [...new Set(Array.from(text.matchAll(PLACEHOLDER), (found) => found[1]!))]

function template(english: string, own: unknown, path: string): string {
  if (typeof own !== 'string') throw new Error(`${path} is not a sentence`)
  const [wanted, found] = [english, own].map((text) => placeholdersOf(text).sort().join(', '))
  if (found !== wanted) throw new Error(`${path} has the placeholders [${found}], English has [${wanted}]`)
  const escaped = own.replace(/[\\`$]/g, '\\$&')
  return `\`${escaped.replace(PLACEHOLDER, '$${$1}')}\``
}

function plural(english: Sentences, own: Sentences, path: string): string {
  const [one, other] = ['one', 'other'].map((form) => template(english[form] as string, own[form], `${path}.${form}`))
  const names = placeholdersOf(english.other as string)
  if (!names.includes('count')) throw new Error(`${path} is a plural without {count}`)
  const parameters = names.map((name) => `${name}: ${name === 'count' ? 'number' : 'string | number'}`)
  return `(${parameters.join(', ')}): string => (plurals.select(count) === 'one' ? ${one} : ${other})`
}

/**
 * TypeScript for a sentence or a group of them. Placeholders become parameters, in the order of the English sentence.
 * Throws where a language has other keys or placeholders than English.
 */
export function compiled(english: string | Sentences, own: string | Sentences, path: string): string {
  if (typeof english === 'string') {
    const parameters = placeholdersOf(english).map((name) => `${name}: string | number`)
    const text = template(english, own, path)
    return parameters.length ? `(${parameters.join(', ')}): string => ${text}` : text
  }
  if (typeof own !== 'object') throw new Error(`${path} is not a group of sentences`)
  if (keysOf(own) !== keysOf(english)) throw new Error(`${path} has the keys [${keysOf(own)}], English has [${keysOf(english)}]`)
  if (keysOf(english) === 'one, other') return plural(english, own, path)
  const entries = Object.keys(english).map((key) => `${JSON.stringify(key)}: ${compiled(english[key]!, own[key]!, `${path}.${key}`)},\n`)
  return `{\n${entries.join('')}}`
}

/** The few sentences of the first view. They come with the first script, so that it waits for no other. */
function firstOf(language: string): Sentences {
  const { translated, working, start, errors } = sentencesIn(language)
  const { title, lead, ways } = start as Sentences
  const { away, browser, again } = errors as Sentences
  return { translated, working, title, lead, ways, away, browser, again } as Sentences
}

/** Write a module for each language, and return the source of their loaders. */
function writeLanguages(prefix: string, read: (language: string) => Sentences): string {
  for (const language of LANGUAGES) {
    const plurals = `const plurals = new Intl.PluralRules('${language}')\n`
    const words = compiled(read('en'), read(language), prefix + language)
    writeFileSync(new URL(`${prefix}${language}.ts`, MODULES), `${NOTE}${plurals}export default ${words}\n`)
  }
  return `export const loaders = { ${LANGUAGES.map((language) => `${language}: () => import('./${prefix}${language}')`).join(', ')} }\n`
}

export function writeModules(): void {
  mkdirSync(MODULES, { recursive: true })
  const first = Object.fromEntries(LANGUAGES.map((language) => [language, firstOf(language)]))
  writeFileSync(new URL('index.ts', MODULES), `${NOTE}export const first = ${JSON.stringify(first, null, 2)}\n${writeLanguages('', sentencesIn)}`)
  writeFileSync(new URL('staff.ts', MODULES), NOTE + writeLanguages('staff-', staffSentencesIn))
  for (const area of LOADED_APART) writeFileSync(new URL(`${area}.ts`, MODULES), NOTE + writeLanguages(`${area}-`, (language) => sentencesApart(area, language)))
}
