/** Every sentence of the pages, in the languages that we have; a missing one does not compile. */

import { de } from './words/de'
import { en, type Words } from './words/en'
import { es } from './words/es'
import { fr } from './words/fr'
import { it } from './words/it'

const all: Record<string, Words> = { en, de, fr, it, es }

/** The consoles are in English, as the commands are that they name. */
const isStaff = ['officer', 'operator'].some((one) => new URLSearchParams(location.search).has(one))

export type Way = keyof Words['start']['ways']
export const DAY_MS = 86_400_000

const locale = (isStaff ? undefined : navigator.languages.find((one) => one.split('-')[0]! in all)) ?? 'en-GB'
export const language = locale.slice(0, 2)
export const words: Words = all[language]!

const format = (options: Intl.DateTimeFormatOptions) => new Intl.DateTimeFormat(locale, options)
const day = format({ day: 'numeric', month: 'long', year: 'numeric' })
const moment = format({ day: 'numeric', month: 'long', year: 'numeric', hour: '2-digit', minute: '2-digit' })
const month = format({ month: 'long', year: 'numeric' })

export const shown = {
  span: (ms: number) => {
    const [unit, count] = ms < DAY_MS ? ['minute', Math.ceil(ms / 60_000)] : ['day', ms / DAY_MS]
    return count.toLocaleString(locale, { style: 'unit', unit, unitDisplay: 'long', maximumFractionDigits: 1 })
  },
  list: (items: readonly string[]) => new Intl.ListFormat(locale).format(new Set(items)),
  day: (ms: number) => day.format(ms),
  moment: (ms: number) => moment.format(ms),
  month: (ms: number) => month.format(ms),
}
