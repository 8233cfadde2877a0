/** The visitor's language. The first view has its few sentences at once; the others load beside the screens. */

import { first, loaders } from './words/index'

type Language = keyof typeof first

/** The consoles are in English, as the commands are that they name. */
const isStaff = ['officer', 'operator', 'staff'].some((one) => new URLSearchParams(location.search).has(one))
const languageOf = (locale: string) => locale.split('-')[0] as Language
const patientLocale = navigator.languages.find((one) => languageOf(one) in first) ?? 'en-GB'

export const patientLanguage = languageOf(patientLocale)
export const locale = isStaff ? 'en-GB' : patientLocale
export const language = languageOf(locale)
export const firstWords = first[language]
export const loadWords = loaders[language]
