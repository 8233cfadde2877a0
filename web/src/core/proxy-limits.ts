/** Whether a proxy's powers leave out sensitive records, by the rule of p2pledger/health/consent/proxy_limits.py. */

import { type Affairs, type Proxy } from './affairs'
import { type Bytes, equal } from './bytes'
import { maybe } from './rows'
import { type Values, keyOf } from './values'
import { decodeProxyRules } from './wire/state'

type Patient = Pick<Affairs, 'pid' | 'status'>
const DAY_MS = 86_400_000
const DAYS_IN_FOUR_YEARS = 1_461

export const limitKeys = ({ pid, status }: Patient, { person }: Proxy): Bytes[] =>
  [keyOf('proxyRules'), ...[pid, ...(status?.merged ?? [])].map((one) => keyOf('proxyLimit', one, person))]

/** Add a proxy's limit, from the proven values of `limitKeys`. */
export function withLimit({ pid, status }: Patient, proxy: Proxy, values: Pick<Values, 'get'>): Proxy {
  const settingAt = (one: Bytes) => values.get('proxyLimit', one, proxy.person)
  if (status?.owner && equal(status.owner, proxy.person)) return proxy
  if (status?.merged.some((one) => settingAt(one) === 'withheld')) return { ...proxy, limit: { fromMs: 0, reason: 'merged' } }
  if (settingAt(pid) === 'withheld') return { ...proxy, limit: { fromMs: 0, reason: 'withheld' } }
  const ages = maybe(decodeProxyRules, values.get('proxyRules'))?.age
  if (!ages || !proxy.isParent || settingAt(pid) === 'included') return { ...proxy, limit: { fromMs: null } }
  const days = Math.ceil(((ages.majority - ages.age) * DAYS_IN_FOUR_YEARS) / 4)
  return { ...proxy, limit: { fromMs: Math.max(0, proxy.toMs - days * DAY_MS), reason: 'age' } }
}
