/** The notes that patients leave with a hospital for an emergency (p2pledger/records/emergency.py). */

import { type Bytes, demand, equal, fail, unhex } from '../core/bytes'
import { pack } from '../core/codec'
import { said } from '../core/crypto'
import { type Row, bytes, number, row } from '../core/rows'
import { type Reader, converse } from './conversation'

/** Without content, the hospital could not say whether there is a note. */
export interface EmergencyNote {
  content: Bytes
  madeMs: number
}

const OPENING_PID = 4

export const readNote = ([content, madeMs]: Row): EmergencyNote => ({ content: bytes(content), madeMs: number(madeMs) })

/** Open the note that our own organisation has, without waiting for the chain. It enters the patient's log later. */
export async function openOffline(reader: Reader, pid: string): Promise<EmergencyNote> {
  const { ledger, persona, reason } = reader
  let note: EmergencyNote | undefined
  for await (const { kind, fields, reply } of converse(reader, 'offline-note', [persona.account, unhex(pid), reason])) {
    if (kind === 'note') {
      note = readNote(fields)
    } else {
      demand(equal(bytes(row(fields[0])[OPENING_PID]), unhex(pid)), 'another patient')
      reply(await persona.sign(said('p2pl/offline-opening/1', ledger.chain, pack(fields[0]!))))
    }
  }
  return note ?? fail('no note')
}
