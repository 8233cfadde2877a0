/** The sentences about downloads, notes and corrections, from p2pledger/health/i18n/rights. */

export { rightsWords } from '../../clinical/words'
