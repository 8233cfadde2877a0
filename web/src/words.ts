/** Every sentence of the pages, from p2pledger/health/i18n. Modules that import this wait for the visitor's language. */

import { loadWords, locale } from './language'
import type english from './words/en'

export { language } from './language'
export type Words = typeof english
export type Way = keyof Words['start']['ways']
export const DAY_MS = 86_400_000

export const words: Words = (await loadWords()).default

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
