/** Templates that a patient can make the condition of a permission (p2pledger/health/policies/conditions.py). */

import { type Bytes, equal, utf8 } from './bytes'
import { type Value } from './codec'
import { bytes16, list, tuple } from './decoding'
import { type Values } from './values'
import { decodeCondition, decodeDeployment } from './wire/state'

export interface Template {
  name: string
  /** By language. Each has a `{name}` for every setting, and English is always there. */
  sentences: Record<string, string>
  settings: readonly string[]
  status: 'active' | 'closed' | 'retired'
}
export interface Condition { template: Template; values: readonly number[] }

export function readTemplate(name: string, value: Value): Template {
  const { sentences, settings, status } = decodeDeployment(value)
  return { name, sentences: Object.fromEntries(sentences), settings, status }
}

export function readCondition(values: Values, pid: Bytes, consent: Bytes): Condition | undefined {
  const found = list(tuple(bytes16, decodeCondition))(values.all('conditions', pid)[0] ?? []).find(([id]) => equal(id, consent))
  if (!found) return undefined
  const [, { template, settings }] = found
  return { template: readTemplate(template, values.get('deployment', utf8(template))), values: settings }
}
