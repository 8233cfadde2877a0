/** The sentences of the consoles, from p2pledger/health/i18n/staff. They are a separate download, which patients never need. */

import { language } from '../language'
import { loaders } from '../words/staff'
import type english from '../words/staff-en'

export const told: typeof english = (await loaders[language]()).default

export const roleName = (role: string): string => (told.terms.roles as Record<string, string>)[role] ?? role
