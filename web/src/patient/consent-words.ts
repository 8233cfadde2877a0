/** The sentences about restrictions, guardians, carers and signing in, from p2pledger/health/i18n. The access log does not wait for them. */

import { language } from '../language'
import { loaders } from '../words/consents'
import type english from '../words/consents-en'

export const consentWords: typeof english = (await loaders[language]()).default
