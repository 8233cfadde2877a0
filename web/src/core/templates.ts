/** Templates that a patient can make the condition of a permission (p2pledger/health/policies/conditions.py). */

import { type Bytes, equal, utf8 } from './bytes'
import { type Row, bytes, number, row, text } from './rows'
import { type Values } from './values'

export interface Template {
  name: string
  /** By language. Each has a `{name}` for every setting, and English is always there. */
  sentences: Record<string, string>
  settings: readonly string[]
  status: 'active' | 'closed' | 'retired'
}
export interface Condition { template: Template; values: readonly number[] }

export const readTemplate = (name: string, [, , , , , sentences, settings, status]: Row): Template => ({
  name, sentences: Object.fromEntries(row(sentences).map((one) => row(one).map(text))),
  settings: row(settings).map(text), status: text(status) as Template['status'],
})

export function readCondition(values: Values, pid: Bytes, consent: Bytes): Condition | undefined {
  const found = values.all('conditions', pid)[0]?.map(row).find(([id]) => equal(bytes(id), consent))
  if (!found) return undefined
  const [name, chosen] = row(found[1])
  return { template: readTemplate(text(name), row(values.get('deployment', utf8(text(name))))), values: row(chosen).map(number) }
}
