/** What the parts of one clinical summary share. */

import { createContext } from 'svelte'
import { type Chart } from './chart.svelte'
import { type Entry } from './entries'

export const [getSummary, setSummary] = createContext<{ readonly chart: Chart; readonly isPrinting: boolean; open(entry: Entry): void }>()
