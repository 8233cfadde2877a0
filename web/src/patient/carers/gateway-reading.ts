/** Reading a hospital's FHIR server as a carer, in the way that another member's staff do: each search is an access. */

import { withoutMergeWarning } from '../../clinical/duplicates'
import { type Exchange, THE_PATIENT, federatedGateway } from '../../clinical/federation'
import { GatewaySource, type Get } from '../../clinical/gateway'
import { withFewSearches } from '../../clinical/gateway-opening'
import type { Source } from '../../clinical/source'
import { type Bytes, concat } from '../../core/bytes'
import { type Value, pack, unpack } from '../../core/codec'
import { said, x25519 } from '../../core/crypto'
import { Unavailable } from '../../core/errors'
import { bytes, number, row, text } from '../../core/rows'
import { decodeAccessRequest } from '../../core/wire/access'
import { postToGateway } from '../sources'
import type { Appointment } from './appointments'
import { type InTurn, submitAccess } from './reading'

/** The tags of p2pledger/service/http/federation_wire.py. */
const [ASK_RECORDS, SEALED_PAGE, ASK_CHART] = [1, 3, 4]
/** If records change while the chain decides, the gateway makes a new offer. */
const OFFERS_MAX = 3

async function send({ self: { ledger, persona }, hospital }: Appointment, question: Value) {
  const data = pack(question)
  const signed = concat(await persona.sign(said('p2pl/house-question/1', ledger.chain, data)), data)
  const [status, body, base] = row(unpack(await postToGateway(ledger, hospital.organisation, signed, '?proxy')))
  const answer = { status: number(status), body: bytes(body), base: text(base) }
  if (![200, 400].includes(answer.status)) throw new Unavailable(`the gateway answered with status ${answer.status}`)
  return answer
}

function carerExchange(appointment: Appointment, inTurn: InTurn): Exchange {
  const { self, hospital, pid, kind } = appointment
  const asking = [hospital.organisation, self.persona.account, pid, kind === 'parent' ? 'FAMRQT' : 'PWATRNY']
  const exchange: Exchange = async ({ types, parameters, count, sort }, names, secret) => {
    let note: Bytes = new Uint8Array()
    for (let offers = 0; offers <= OFFERS_MAX; offers++) {
      const search = [ASK_RECORDS, ...asking, self.ledger.nowMs(), types, parameters, 0, count, note, []]
      const { status, body, base } = await send(appointment, [ASK_CHART, search, sort, names])
      if (status !== 200) return { status, body, base }
      const [tag, content] = row(unpack(body))
      if (tag === SEALED_PAGE) return { status, body: bytes(content), base }
      const [, requests, offered] = row(content)
      for (const one of row(requests))
        await submitAccess(appointment, decodeAccessRequest(one), x25519.getPublicKey(secret))
      note = bytes(offered)
    }
    throw new Unavailable('the records keep changing while they are being read')
  }
  return (...asked) => inTurn(() => exchange(...asked))
}

export function carerGateway(appointment: Appointment, inTurn: InTurn, parseJson?: (json: string) => unknown): Get {
  const get = federatedGateway(carerExchange(appointment, inTurn), parseJson)
  return withoutMergeWarning(get, () => appointment.checkDuplicates?.() ?? false)
}

export function carerGatewaySource(appointment: Appointment, inTurn: InTurn): Source {
  const get = carerGateway(appointment, inTurn)
  const coverage = () => (appointment.isLimited ? 'limited' : 'full')
  return withFewSearches(new GatewaySource(appointment.hospital.name, get, THE_PATIENT, coverage), get, THE_PATIENT)
}
