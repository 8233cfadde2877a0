/** Decode a contract's events, including those that another version of it has emitted. */

import { type Bytes, concat, demand, equal, fail, hex } from '../core/bytes'
import { type Value, unpack } from '../core/codec'
import { tagged } from '../core/crypto'
import { ProofError } from '../core/errors'
import { number, row, text } from '../core/rows'
import { type ContractEmitted, decodeContractChanged, decodeContractEmitted } from '../core/wire/contracts'
import type { Abi, ContractTypes } from './abi'
import { fromWire, untypedFromWire } from './contract-values'
import { unpackSigned } from './signed-codec'
import type { State } from './state'

const PROGRAM = 0xc1

/** An event that the contract has emitted, with the types of its ABI. */
export type ContractEvent<Types extends ContractTypes = ContractTypes> = {
  [Name in keyof Types['events']]: { name: Name; fields: Types['events'][Name] }
}[keyof Types['events']]

/** Events that no ABI has. Their names have a hyphen, which those of a contract cannot have. */
type OtherEvent =
  /** The contract was deployed, upgraded or retired. */
  | { name: 'contract-changed'; fields: { version: number; status: 'active' | 'closed' | 'retired'; program: string } }
  /** Another version has emitted an event that does not fit the ABI. */
  | { name: 'other-version'; fields: { event: string; program: string; values: Record<string, unknown> } }

export type AnyEvent<Types extends ContractTypes = ContractTypes> = ContractEvent<Types> | OtherEvent

/** An event from `Contract.events`. */
export type FeedEvent<Types extends ContractTypes = ContractTypes> = AnyEvent<Types> & {
  transaction: string
  height: number
  /** The cursor to store. Until a call's last event it stays at that call, so resuming never skips an event. */
  next: string
}

export const programKey = (program: Bytes): Bytes => concat(Uint8Array.of(PROGRAM), program)

export class EventDecoder {
  /** The names of each row's fields, by the hash of the version. */
  private readonly fieldNames = new Map<string, Map<string, string[]>>()

  constructor(
    private readonly abi: Abi,
    private readonly state: State,
  ) {}

  /** Decode those of a receipt's proven events that are about this contract. */
  async decode(events: readonly Bytes[], signal: AbortSignal): Promise<AnyEvent[]> {
    const decoded: AnyEvent[] = []
    for (const data of events) {
      const event = row(unpack(data))
      if (event[1] !== this.abi.name) continue
      if (event[0] === decodeContractEmitted.tag) decoded.push(await this.emitted(decodeContractEmitted(event), signal))
      if (event[0] === decodeContractChanged.tag) {
        const { version, status, program } = decodeContractChanged(event)
        decoded.push({ name: 'contract-changed', fields: { version, status, program: hex(program) } })
      }
    }
    return decoded
  }

  private async emitted(event: ContractEmitted, signal: AbortSignal): Promise<AnyEvent> {
    const [program, values] = [hex(event.program), row(unpackSigned(event.fields))]
    const type = Object.hasOwn(this.abi.events, event.row) ? this.abi.events[event.row] : undefined
    if (type && program === this.abi.program) return { name: event.row, fields: fromWire(values, type) as object }
    const names = (await this.rowsOf(event.program, signal)).get(event.row) ?? fail('an event of no known type')
    try {
      if (type && names.every((name, at) => name === type.fields[at]?.name)) {
        return { name: event.row, fields: fromWire(values, type) as object }
      }
    } catch (error) {
      if (!(error instanceof ProofError)) throw error // Otherwise a field has another type, or is missing.
    }
    const named = Object.fromEntries(names.map((name, at) => [name, untypedFromWire(values[at] ?? null)]))
    return { name: 'other-version', fields: { event: event.row, program, values: named } }
  }

  private async rowsOf(program: Bytes, signal: AbortSignal): Promise<Map<string, string[]>> {
    if (!this.fieldNames.has(hex(program))) {
      const data = (await this.state.value(programKey(program), signal)) ?? fail('an event of no known program')
      demand(equal(tagged('p2pl/program/1', data), program), 'another program')
      this.fieldNames.set(hex(program), declaredRows(row(row(unpackSigned(data))[1])))
    }
    return this.fieldNames.get(hex(program))!
  }
}

/** Return the field names of each row in a syntax tree, whose nodes come before their children (contracts/tree.py). */
function declaredRows(nodes: readonly Value[]): Map<string, string[]> {
  const rows = new Map<string, string[]>()
  let at = 0
  const visit = (fields?: string[]): void => {
    const [kind, value, children] = row(nodes[at++])
    if (kind === 'typed') fields?.push(text(value))
    const own = kind === 'row' ? rows.set(text(value), []).get(text(value)) : undefined
    for (let child = 0; child < number(children); child++) visit(own)
  }
  visit()
  return rows
}
