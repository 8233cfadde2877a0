/** The sentences of the clinical rules (p2pledger/i18n/clinical), with those of the chart. Only a chart waits for them. */

import { language } from '../language'
import { loaders } from '../words/clinical'
import type english from '../words/clinical-en'
import { chartWords } from './chart-words'

const own: typeof english = (await loaders[language]()).default

export const clinicalWords = { ...chartWords, ...own }
