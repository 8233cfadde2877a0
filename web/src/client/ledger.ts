/** Connect to a chain through the relay of one or more portals, none of which is trusted. */

import { demand, hex, unhex, utf8 } from '../core/bytes'
import { unpack } from '../core/codec'
import { ProofError, Unavailable } from '../core/errors'
import { Founding } from '../core/founding'
import { keyOf } from '../core/values'
import { decodeDeployment } from '../core/wire/state'
import { ABI_FORMAT, type Abi, type ContractTypes } from './abi'
import { Contract, type ReadOptions, type Services } from './contract'
import { InvalidInput } from './errors'
import { programKey } from './events'
import { Nodes, type Route } from './nodes'
import { type Identity, signerFor } from './signers'
import { State } from './state'
import { Transactions } from './transactions'
import { Trials } from './trials'

const DISCOVERY_MS = 15_000
const KEY = /^[0-9a-f]{64}$/

export type ConnectOptions = Identity & {
  /** The address of a member's portal. With several, the next one takes over if one fails. */
  url: string | readonly string[]
  /**
   * The chain's id, which `p2pledger genesis show` prints. Every proof leads back to it, so take it from your own
   * configuration and never from the portal.
   */
  chain: string
}

export class Ledger {
  /** Use `connect`. */
  constructor(private readonly services: Services) {}

  /** The public key that signs this ledger's calls. */
  get account(): string {
    return hex(this.services.nodes.signer.account)
  }

  /** Open the contract that an ABI describes. Throws InvalidInput if the chain has never had it. */
  async contract<Types extends ContractTypes>(abi: Abi<Types>, options: ReadOptions = {}): Promise<Contract<Types>> {
    if (abi?.format !== ABI_FORMAT) {
      throw new InvalidInput(`this is not an ABI of the format ${ABI_FORMAT}; write one with 'p2pledger contract abi'`)
    }
    const { nodes, state } = this.services
    const signal = nodes.signal(options.signal)
    const data = await state.value(keyOf('deployment', utf8(abi.name)), signal)
    if (!data) throw new InvalidInput(`nothing is deployed under the name ${abi.name}; see 'p2pledger contract list'`)
    const { program, status } = decodeDeployment(unpack(data))
    if (hex(program) !== abi.program && !(await state.value(programKey(unhex(abi.program)), signal))) {
      throw new InvalidInput(`this chain never had this version of ${abi.name}; run 'p2pledger contract abi' again`)
    }
    return new Contract(abi, this.services, hex(program) === abi.program && status !== 'retired')
  }

  /** Close all connections, so that the process can end. Calls that are under way throw OutcomeUnknown. */
  close(): void {
    this.services.nodes.close()
  }
}

/** Fetch the genesis from a portal, and check it against the chain's id. Throws InvalidInput, Unavailable or ProofError. */
export async function connect(options: ConnectOptions): Promise<Ledger> {
  if (typeof WebSocket === 'undefined') throw new InvalidInput('this runtime has no WebSocket; use Node.js 26 or later')
  const chain = String(options.chain).toLowerCase()
  if (!KEY.test(chain)) throw new InvalidInput("`chain` must be the 64 digits that 'p2pledger genesis show' prints")
  const portals = [options.url].flat().map(portalAt)
  if (!portals.length) throw new InvalidInput('`url` must name at least one portal')
  const answers = await Promise.allSettled(portals.map((portal) => discover(portal, chain)))
  const found = answers.flatMap((answer) => (answer.status === 'fulfilled' ? [answer.value] : []))
  if (!found[0]) throw (answers[0] as PromiseRejectedResult).reason
  const { founding } = found[0]
  const validators = founding.charters[0]!.seats.map(([, node]) => hex(node))
  const routes = answers.flatMap((answer, at) =>
    // A portal that is down now may be back when it is needed.
    (answer.status === 'fulfilled' ? answer.value.nodes : validators).map((node) => routeTo(portals[at]!, node)),
  )
  const nodes = new Nodes(founding, await signerFor(options, founding.founders), routes)
  return new Ledger({
    nodes,
    state: new State(nodes),
    transactions: new Transactions(nodes),
    trials: new Trials(nodes),
  })
}

function portalAt(url: string): URL {
  if (!/^https?:\/\//.test(url) || !URL.canParse(url)) throw new InvalidInput('`url` must be an http or https address')
  return new URL(url.endsWith('/') ? url : `${url}/`)
}

const routeTo = (portal: URL, node: string): Route => ({
  address: new URL(`ledger/${node}`, portal).href.replace('http', 'ws'),
  node,
})

async function discover(portal: URL, chain: string): Promise<{ founding: Founding; nodes: string[] }> {
  const address = new URL('ledger.json', portal)
  const told = await fetch(address, { signal: AbortSignal.timeout(DISCOVERY_MS) })
    .then((answer) => (answer.ok ? answer.json() : Promise.reject(new Error(`status ${answer.status}`))))
    .catch((cause) => {
      throw new Unavailable(`cannot fetch ${address}; is 'p2pledger portal serve' running there?`, { cause })
    })
  if (told?.chain !== chain) throw new ProofError(`${portal} serves another chain than ${chain}`)
  const { genesis, nodes } = told
  demand(Array.isArray(nodes) && nodes.length > 0 && nodes.every((node) => KEY.test(node)), 'a portal without nodes')
  return { founding: new Founding(unhex(String(genesis)), unhex(chain)), nodes: nodes.map(String) }
}
