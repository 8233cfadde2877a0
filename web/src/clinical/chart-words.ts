/** The sentences of the chart's screens, from p2pledger/i18n/chart. The access log does not wait for them. */

import { language } from '../language'
import { loaders } from '../words/chart'
import type english from '../words/chart-en'

export const chartWords: typeof english = (await loaders[language]()).default
