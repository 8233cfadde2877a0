/** A carer's powers in words, as the carer reads them. */

import { type ProxyTerms } from '../../core/care-links'
import { consentWords } from '../consent-words'

const told = consentWords.carers.powers

export function powerSentences({ powers, isLimited }: Pick<ProxyTerms, 'powers' | 'isLimited'>): string[] {
  return [
    ...(powers.includes('read') ? [told.read] : []),
    powers.includes('consent') ? told.consent : told.noConsent,
    ...(powers.includes('erase') && !isLimited ? [told.erase] : []),
    isLimited ? told.limited : told.unlimited,
  ]
}
