/** What a patient asks its custodian's vault (p2pledger/records/wire/patient_wire.py, office_wire.py). No answer is proven yet. */

import { type Bytes, hex } from './bytes'
import { type Value } from './codec'
import { type Tagged, type TaggedDecoder } from './decoding'
import { TooMuch } from './errors'
import { type Row, number } from './rows'
import { decodeDone, decodeSlipsReply } from './wire/privacy'
import { type AccessDetail, decodeDetailsReply } from './wire/vault'
import { encodeKeepCard, encodeListDetails, encodeListSlips } from './wire/log-requests'

/** A reply has 2 MiB, so a server that trickles is given up. */
const REPLIES_MAX = 80

export interface VaultLine { askVault(kinds: readonly [number, number], ...fields: Value[]): Promise<Row> }

/** Send a request that a function of ./wire has encoded, and decode the reply. */
export const askVault = async <T extends Tagged>(vault: VaultLine, [tag, ...fields]: Row, decode: TaggedDecoder<T>): Promise<T> =>
  decode([decode.tag, ...(await vault.askVault([number(tag), decode.tag], ...fields))])

export const handCard = (vault: VaultLine, card: string) => askVault(vault, encodeKeepCard({ card }), decodeDone)

export const fetchSlips = async (vault: VaultLine, pid: Bytes): Promise<string[]> => (await askVault(vault, encodeListSlips({ pid }), decodeSlipsReply)).slips

/** What one request showed or stored, as the custodian says (p2pledger/records/wire/details_wire.py). */
export interface Detail { timeMs: number; isWrite: boolean; isCertain: boolean; organisation: Bytes; application: string; records: string[] }

/** All of a patient's details, in the order in which the custodian has stored them. Throws TooMuch. */
export async function fetchDetailRows(vault: VaultLine, pid: Bytes): Promise<AccessDetail[]> {
  let rows: AccessDetail[] = []
  for (let asked = 0; asked < REPLIES_MAX; asked++) {
    const { details, total } = await askVault(vault, encodeListDetails({ pid, start: rows.length }), decodeDetailsReply)
    rows = rows.concat(details)
    if (rows.length >= total) return rows
  }
  throw new TooMuch('more details than a browser holds')
}

/** The newest first, without writes that were refused. Throws TooMuch. */
export async function fetchDetails(vault: VaultLine, pid: Bytes): Promise<Detail[]> {
  const byId = new Map((await fetchDetailRows(vault, pid)).map((one) => [hex(one.id), one]))
  return [...byId.values()].filter((one) => one.result !== 'refused').map(detailOf).sort((a, b) => b.timeMs - a.timeMs)
}

const detailOf = ({ timeMs, action, result, requestor, records }: AccessDetail): Detail => ({
  timeMs, isWrite: ['create', 'update'].includes(action), isCertain: result === 'done',
  organisation: requestor.organisation, application: requestor.application, records,
})
