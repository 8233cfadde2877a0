/** The sentences about downloads, notes and corrections, from p2pledger/i18n/rights. */

import { language } from '../../language'
import { loaders } from '../../words/rights'
import type english from '../../words/rights-en'

export const rightsWords: typeof english = (await loaders[language]()).default
