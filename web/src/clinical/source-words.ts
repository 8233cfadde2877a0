/** The sentences about a chart's sources and age, from p2pledger/i18n/sources. The access log does not wait for them. */

import { language } from '../language'
import { loaders } from '../words/sources'
import type english from '../words/sources-en'

export const sourceWords: typeof english = (await loaders[language]()).default
