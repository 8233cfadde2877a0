/** The sentences of the network page, from p2pledger/health/i18n/network. The patient's screens do not wait for them. */

import { language } from '../language'
import { loaders } from '../words/network'
import type english from '../words/network-en'

export const networkWords: typeof english = (await loaders[language]()).default
