/** The sentences of an open chart, from p2pledger/health/i18n. They are one download, and the access log does not wait for it. */

import { language } from '../language'
import { loaders } from '../words/clinical'
import type english from '../words/clinical-en'

const own: typeof english = (await loaders[language]()).default

export const { chart: chartWords, rights: rightsWords, sources: sourceWords } = own
export const clinicalWords = { ...chartWords, ...own }
