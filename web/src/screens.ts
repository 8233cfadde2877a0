/** All that comes after the first view, as one script. */

export { default as App } from './patient/App.svelte'
export { default as Officer } from './staff/Officer.svelte'
export { default as Operator } from './staff/Operator.svelte'
export { default as Staff } from './staff/Staff.svelte'
