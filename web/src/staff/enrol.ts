/** The key of one person in this browser. No script can export it, and nothing restores it. */

import { hex, random, unhex } from '../core/bytes'
import { type Persona } from '../core/keyring'
import { slip } from '../core/operations'
import { deviceKey, personaOf } from '../device'
import { keep, kept } from '../keep'
import { type Ledger } from '../ledger'
import { type Device, type Me, post } from './server'

export interface Enrolled { persona: Persona; state: Device['state'] | 'new' }

/** Nodes take nothing that lasts over a day. */
const LASTS_MS = 23 * 3_600_000
const placeOf = (me: Me) => `key/staff ${me.subject}` as const

async function offer(ledger: Ledger, me: Me, persona: Persona): Promise<void> {
  const kind = me.role === 'auditor' ? 'auditor' : 'practitioner'
  await post('device', { text: await slip(ledger.chain, persona, kind, ledger.nowMs() + LASTS_MS, unhex(me.cosigner)) })
}

/** With a new key. */
export async function enrol(ledger: Ledger, me: Me): Promise<void> {
  const key = await keep(placeOf(me), await deviceKey(random(32), unhex(me.organisation)))
  await offer(ledger, me, personaOf(key))
}

/** Null where this browser has no key for the person. A request that waits is signed anew before it expires. */
export async function enrolled(ledger: Ledger, me: Me): Promise<Enrolled | null> {
  const key = await kept(placeOf(me))
  if (!key) return null
  const persona = personaOf(key)
  const device = me.devices.find((one) => one.account === hex(key.account) && one.role === me.role)
  if (device?.state === 'waiting' && ledger.nowMs() - device.askedMs > LASTS_MS / 2) await offer(ledger, me, persona)
  return { persona, state: device?.state ?? 'new' }
}
