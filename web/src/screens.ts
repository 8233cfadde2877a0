/** The patient's screens, which load while the first view is shown. */

export { default as App } from './patient/App.svelte'
