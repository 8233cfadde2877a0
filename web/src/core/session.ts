/**
 * A session with one node or vault (docs/reference/formats.md, "Clients"), through whoever serves the page.
 *
 * One frame is one WebSocket message. The hello is signed for this node's key, so no other node can use it.
 */

import { type Bytes, concat, demand, equal, random, utf8 } from './bytes'
import { Refused, Unavailable, UnknownRequest } from './errors'
import { type Value, pack, unpack } from './codec'
import { said } from './crypto'
import { type Decoder } from './decoding'
import { type Signer } from './keyring'
import { type Row, row } from './rows'
import { decodeChallenge, decodeFailed, decodeFailure } from './wire/chain'

const [MESSAGE, HELLO] = [1, 3]
const [ANSWER, WELCOME] = [2, 3]
const QUESTIONS = { submit: 10, receipt: 11, log: 15, account: 16, organisations: 23, shares: 24, guardians: 27, passages: 40, affairs: 80, values: 81, duties: 82, consentState: 150, appointments: 152, heldLines: 175 }
const E_FORMAT = 1
/** E_BUSY, E_UNAVAILABLE, E_STALE: another node may answer. */
const NOT_HERE = [10, 67, 86]
const [HELLO_MS, REPLY_MS, VAULT_MS] = [15_000, 40_000, 90_000]
/** Starts the hello's nonce, and names the newest protocol version that these pages read (network/client_version.py). */
const DECLARATION = concat(utf8('p2pl/v'), Uint8Array.of(0, 4))

const failure = (code: number) => (code === E_FORMAT ? new UnknownRequest('not now') : NOT_HERE.includes(code) ? new Unavailable('not now') : new Refused(code))

/** One question at a time. */
export class Session {
  private last = 0

  private constructor(readonly socket: WebSocket, private readonly givenUp?: AbortSignal) {
    socket.binaryType = 'arraybuffer'
  }

  static async open(address: string, node: Bytes, chain: Bytes, signer: Signer, givenUp?: AbortSignal): Promise<Session> {
    const session = new Session(new WebSocket(address), givenUp)
    try {
      const challenge = decodeChallenge(await session.exchange(HELLO, null, HELLO_MS))
      demand(equal(challenge.chain, chain), 'the node is of another ledger')
      const own = concat(DECLARATION, random(24))
      const signature = await signer.sign(said('p2pl/client-hello/1', chain, pack([node, challenge.nonce, own])))
      const [answer] = await session.exchange(HELLO, [ANSWER, signer.account, own, signature], HELLO_MS)
      if (answer !== WELCOME) throw new Unavailable('the node does not let us in')
      return session
    } catch (error) {
      session.close()
      throw error
    }
  }

  /** Ask a node, and decode its reply. Throws Refused, Unavailable, ProofError. */
  async ask<T>(question: keyof typeof QUESTIONS, decode: Decoder<T>, ...fields: Value[]): Promise<T> {
    const reply = await this.exchange(MESSAGE, [QUESTIONS[question], ++this.last, ...fields], REPLY_MS)
    if (reply[0] === decodeFailure.tag) throw failure(decodeFailure(reply).code)
    demand(reply[1] === this.last, 'the answer to another question')
    return decode(reply)
  }

  /** The reply without its kind and id; throws Refused, Unavailable, ProofError. */
  async call(question: keyof typeof QUESTIONS, ...fields: Value[]): Promise<Row> {
    return (await this.ask(question, row, ...fields)).slice(2)
  }

  /** As `call`, at a vault, whose questions have no ids. */
  async askVault([asked, answered]: readonly [number, number], ...fields: Value[]): Promise<Row> {
    const [kind, ...reply] = await this.exchange(MESSAGE, [asked, ...fields], VAULT_MS)
    if (kind === decodeFailed.tag) throw failure(decodeFailed([kind, ...reply]).code)
    demand(kind === answered, 'the answer to another question')
    return reply
  }

  close(): void {
    this.socket.close()
  }

  private async exchange(type: number, sent: Row | null, withinMs: number): Promise<Row> {
    const { socket, givenUp } = this
    const over = new AbortController()
    let late: ReturnType<typeof setTimeout>
    const body = await new Promise<Bytes>((done, broken) => {
      const away = () => broken(new Unavailable('no answer'))
      if (socket.readyState > WebSocket.OPEN || givenUp?.aborted) return away()
      givenUp?.addEventListener('abort', away, { signal: over.signal })
      late = setTimeout(away, withinMs)
      socket.onclose = away
      socket.onmessage = ({ data }) => {
        const frame = new Uint8Array(data instanceof ArrayBuffer ? data : [])
        if (frame[0] === type) done(frame.subarray(1))
      }
      if (sent) socket.send(concat(Uint8Array.of(type), pack(sent)))
    }).finally(() => {
      clearTimeout(late)
      over.abort()
    })
    return row(unpack(body))
  }
}
