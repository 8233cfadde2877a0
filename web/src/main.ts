import { mount } from 'svelte'
import '@fontsource-variable/source-sans-3/wght.css'
import './style.css'
import Welcome from './Welcome.svelte'
import { language, loadWords } from './language'

declare const trustedTypes: { createPolicy<P>(name: string, policy: P): P } | undefined

/** Where a browser has no workers, the pages work online. */
function keepForOffline(): void {
  const own = { createScriptURL: (_: string) => `./worker.js?language=${language}` }
  const policy = typeof trustedTypes === 'undefined' ? own : trustedTypes.createPolicy('own-worker', own)
  navigator.serviceWorker?.register(policy.createScriptURL('')).catch(console.warn)
}

document.documentElement.lang = language
const screens = Promise.all([import('./screens'), loadWords()]).then(([loaded]) => loaded)
mount(Welcome, { target: document.querySelector('#app')!, props: { screens } })
if (import.meta.env.PROD) screens.then(keepForOffline, console.warn)
