/** Sign a reader's access requests as the colleague who has confirmed them (p2pledger/portal/staff/confirmation_calls.py). */

import { type Bytes, demand, equal, hex, unhex } from '../core/bytes'
import { unpack } from '../core/codec'
import { said, sha256 } from '../core/crypto'
import { type Persona } from '../core/keyring'
import { bytes, row } from '../core/rows'
import { QUESTION } from './conversation'
import { ACCESS_REQUEST, Field } from './reading'
import { post } from './server'

const [ASK_CHART, COSIGNED, SIGNATURE_BYTES] = [4, 8, 64]

export interface Asked {
  id: string
  reader: string
  /** The key of the reader's device. */
  account: string
  pid: string
  hospital: string
  number: string | null
  purpose: string
  /** Whether it was confirmed on this device. */
  isConfirmed: boolean
  endsMs: number
  /** The body and the operations of each transaction that awaits this device's signature. */
  unsigned: [string, string][]
  /** The requests to other members' gateways that await it: each a Cosigned of p2pledger/service/http/federation_wire.py. */
  questions: string[]
}
export interface Inbox { version: number; hasFreshFactor: boolean; requests: Asked[] }

/** Sign what awaits this device. Throws ProofError for anything but the confirmed reader's request for that patient and purpose. */
export async function cosign(chain: Bytes, colleague: Persona, asked: Asked): Promise<void> {
  for (const body of asked.questions) {
    const [tag, , signed] = row(unpack(unhex(body)))
    const [kind, search] = row(unpack(bytes(signed).subarray(SIGNATURE_BYTES)))
    const [, , reader, pid, purpose] = row(search)
    const isTheirs = hex(bytes(reader)) === asked.account && hex(bytes(pid)) === asked.pid && purpose === asked.purpose
    demand(asked.isConfirmed && tag === COSIGNED && kind === ASK_CHART && isTheirs, 'another request')
    await post('confirmation/sign', { account: hex(colleague.account), id: asked.id, body, signature: hex(await colleague.sign(said(QUESTION, chain, unhex(body)))) })
  }
  for (const [body, operations] of asked.unsigned) {
    const [tag, ofChain, sender, , , , hash] = row(unpack(unhex(body)))
    const [request, ...further] = row(unpack(unhex(operations))).map(row)
    const isTheirs = tag === 'p2pl/tx/1' && equal(bytes(ofChain), chain) && hex(bytes(sender)) === asked.account && !equal(bytes(sender), colleague.account)
    const isAccess = equal(bytes(hash), sha256(unhex(operations))) && !further.length && request?.[0] === ACCESS_REQUEST
    demand(asked.isConfirmed && isTheirs && isAccess && hex(bytes(request![Field.pid])) === asked.pid && request![Field.purpose] === asked.purpose, 'another request')
    await post('confirmation/sign', { account: hex(colleague.account), id: asked.id, body, signature: hex(await colleague.sign(unhex(body))) })
  }
}
