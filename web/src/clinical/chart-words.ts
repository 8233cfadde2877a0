/** The sentences of the chart's screens, from p2pledger/i18n/chart. */

export { chartWords } from './words'
