/** What shows open records. It is one script, which loads after an unlock. */

export { asCarer } from './carers/chart-access'
export { asOwner } from './chart-access'
export { default as OpenChart } from './OpenChart.svelte'
