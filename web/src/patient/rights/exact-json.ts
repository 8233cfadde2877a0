/** JSON whose numbers keep their digits. In FHIR, 4.70 states a precision that JSON.parse would turn into 4.7. */

import { hex, random } from '../../core/bytes'

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?/g
/** Random, so that no string in a record can pass for a number. */
const MARK = `number-${hex(random(16))}:`
const MARKED = new RegExp(`"${MARK}([^"]*)"`, 'g')

/** Parse JSON. A number that JavaScript would write differently becomes a marked string. Throws SyntaxError. */
export function parseExact(text: string): unknown {
  const isSafe = (token: string) => token.startsWith('"') || String(Number(token)) === token
  return JSON.parse(text.replace(STRING_OR_NUMBER, (token) => (isSafe(token) ? token : `"${MARK}${token}"`)))
}

/** Write what `parseExact` has returned, with the original numbers. */
export const stringifyExact = (value: unknown): string => JSON.stringify(value).replace(MARKED, '$1')
