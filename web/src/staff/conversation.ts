/** Talk to the organisation's server, which needs this browser's signatures (p2pledger/portal/staff/browser_signing.py). */

import { type Bytes, concat } from '../core/bytes'
import { type Value, pack, unpack } from '../core/codec'
import { said } from '../core/crypto'
import { Unavailable } from '../core/errors'
import { type Persona } from '../core/keyring'
import { type Row, number, row, text } from '../core/rows'
import { type Ledger } from '../ledger'
import { Declined } from './server'

/** The practitioner, and why they read. `confirmation` is the id of a colleague's. */
export interface Reader {
  ledger: Ledger
  persona: Persona
  purpose: string
  reason: string | null
  confirmation?: string
}

export interface Message {
  kind: string
  fields: Row
  reply(value: Value): void
}

export const QUESTION = 'p2pl/house-question/1'

/**
 * Send a form, and yield the server's messages until it is done. Vaults' challenges, and questions to other members'
 * gateways, are signed here: neither opens a record without an access on the chain. Throws Declined and Unavailable.
 */
export async function* converse({ ledger, persona }: Reader, call: string, form: Value): AsyncGenerator<Message> {
  const socket = new WebSocket(new URL(`./staff/${call}`, location.href).href.replace('http', 'ws'))
  const reply = (message: Value) => socket.send(concat(pack(message)))
  socket.binaryType = 'arraybuffer'
  socket.onopen = () => reply(form)
  const incoming = new ReadableStream<Bytes>({
    start(queue) {
      socket.onmessage = ({ data }) => queue.enqueue(new Uint8Array(data))
      socket.onclose = () => queue.close()
    },
  }).getReader()
  try {
    for (;;) {
      const { value } = await incoming.read()
      if (!value) throw new Unavailable('the server has hung up')
      const [kind, ...fields] = row(unpack(value))
      if (kind === 'done') return
      if (kind === 'failed') throw new Declined(number(fields[0]), text(fields[1]))
      if (kind === 'hello') reply(await persona.sign(said('p2pl/client-hello/1', ledger.chain, pack(fields))))
      else if (kind === 'question') reply(await persona.sign(said(QUESTION, ledger.chain, pack(fields[0]!))))
      else yield { kind: text(kind), fields, reply }
    }
  } finally {
    socket.close()
  }
}
