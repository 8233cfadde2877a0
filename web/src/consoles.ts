/** The staff's screens, which patients do not need to load. */

export { default as Officer } from './staff/Officer.svelte'
export { default as Operator } from './staff/Operator.svelte'
export { default as Staff } from './staff/Staff.svelte'
