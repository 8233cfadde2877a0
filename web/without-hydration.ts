/**
 * Leaves Svelte's hydration code out of the build. No server renders the portal, so that code never runs, but the
 * bundler cannot prove it, because Svelte keeps the flag in a variable.
 */

import type { Plugin } from 'vite'

const MODULE = '/svelte/src/internal/client/dom/hydration.js'
const REPLACEMENTS = {
  'export let hydrating = false;': 'export const hydrating = false;',
  '\thydrating = value;': '',
}

/** Make the flag a constant. Throws if a new version of Svelte lacks one of the lines to replace. */
function rewrite(source: string): string {
  for (const [line, replacement] of Object.entries(REPLACEMENTS)) {
    if (!source.includes(line)) throw new Error(`${MODULE} lacks "${line}": adapt web/without-hydration.ts`)
    source = source.replace(line, replacement)
  }
  return source
}

export const withoutHydration: Plugin = {
  name: 'without-hydration',
  apply: 'build',
  // Compiled components call these two functions, which do nothing except during hydration.
  config: () => ({ build: { rolldownOptions: { treeshake: { manualPureFunctions: ['$.reset', '$.next'] } } } }),
  transform: { filter: { id: `**${MODULE}` }, handler: rewrite },
}
