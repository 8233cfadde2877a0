/** Ask a vault which of the patient's records to load first. The answer is not proven, and decides only the order. */

import { recordKey } from '../clinical/source'
import { askVault } from '../core/vault'
import { decodePrioritiesReply } from '../core/wire/summary'
import { type Patient } from './patient.svelte'
import { encodeListPriorities } from '../core/wire/requests'

/** The keys of the alerts, and of the latest values of each test. */
export type Priorities = Record<'alerts' | 'latest', Set<string>>

/** Return null if the vault cannot tell, as one of release 0.3.0 cannot. */
export async function fetchPriorities({ ledger, persona, view }: Patient): Promise<Priorities | null> {
  const reply = await ledger
    .atVault(persona, (vault) => askVault(vault, encodeListPriorities({ pid: view.pid }), decodePrioritiesReply))
    .catch(() => null)
  const keysOf = (refs: { batchId: Uint8Array; index: number }[]) =>
    new Set(refs.map((one) => recordKey(one.batchId, one.index)))
  return reply && { alerts: keysOf(reply.alerts), latest: keysOf(reply.latest) }
}
