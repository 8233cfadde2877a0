/** The screens that show open records. They are one script, which loads after an unlock. */

export { default as CarerSummary } from './carers/CarerSummary.svelte'
export { default as OwnSummary } from './OwnSummary.svelte'
