/** The visitor's language. The first view has its few sentences at once; the others load beside the screens. */

import { first, loaders } from './words/index'

type Language = keyof typeof first

const languageOf = (locale: string) => locale.split('-')[0] as Language

export const locale = navigator.languages.find((one) => languageOf(one) in first) ?? 'en-GB'
export const language = languageOf(locale)
export const firstWords = first[language]
export const loadWords = loaders[language]
