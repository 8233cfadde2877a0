import { locale } from '../language'
import { type Kind, type Kinds } from './api.svelte'
import { networkWords } from './words'

const seconds = new Intl.DateTimeFormat(locale, { dateStyle: 'short', timeStyle: 'medium' })

export const instant = (time: string): string => seconds.format(new Date(time))
export const figure = (count: number | null | undefined): string => count?.toLocaleString(locale) ?? '–'
export const shortHash = (hash: string): string => `${hash.slice(0, 12)}…`
export const namedKinds = (kinds: Kinds) => Object.entries(kinds).map(([kind, count]) => ({ name: networkWords.kinds[kind as Kind], count }))
