/** Values of one checkpoint with their proofs (p2pledger/health/wire/bulk_read_api.py), and their keys (health/state_keys.py). */

import { type Bytes, concat, demand, hex } from './bytes'
import { type Value, unpack } from './codec'
import { type Founding } from './founding'
import { type Row, row } from './rows'
import { checkValuesReply } from './verify'
import { type ValuesReply } from './wire/chain'

const PREFIXES = {
  organisation: 0x10, keyOwner: 0x12, identity: 0x13, rules: 0x15, patientStatus: 0x17, patientHistory: 0x18, claimCode: 0x19,
  batch: 0x20, consent: 0x30, consentCount: 0x32, consentDetail: 0x38, consentSigner: 0x3c, proxy: 0x33, proxyLimit: 0x3a, proxyRules: 0x3b, credential: 0x14, recoveryCode: 0x37, deskRecovery: 0x82,
  access: 0x40, brokenGlass: 0x41, logHead: 0x50, jointKey: 0x74, newestKey: 0x75, guardianship: 0x80, recovery: 0x81, erasure: 0x88,
  deployment: 0xc0, conditions: 0xc6, deployedNames: 0xc8,
}
export type Kind = keyof typeof PREFIXES

export const keyOf = (kind: Kind, ...parts: Bytes[]): Bytes => concat(Uint8Array.of(PREFIXES[kind]), ...parts)

export class Values {
  readonly height: number
  /** The protocol version at that height. */
  readonly version: number
  /** No transaction has changed them up to this block time. */
  readonly provenMs: number
  readonly isCut: boolean
  private readonly values = new Map<string, Value>()

  /** Throws ProofError. */
  constructor(founding: Founding, reply: ValuesReply) {
    this.height = reply.height
    this.isCut = reply.isCut
    this.provenMs = checkValuesReply(founding, reply).timeMs
    this.version = reply.anchor.headers[0]!.version
    for (const { key, value } of reply.values) {
      const isBare = key[0] === PREFIXES.consentSigner // The state has this id as it is, not encoded.
      this.values.set(hex(key), isBare ? value : value && unpack(value))
    }
  }

  /** Null: proven to be absent. Throws ProofError where the answer leaves it out. */
  get(kind: Kind, ...parts: Bytes[]): Value {
    const found = this.values.get(hex(keyOf(kind, ...parts)))
    demand(found !== undefined, `an answer without its ${kind}`)
    return found
  }

  /** Those that the answer has under a prefix. That there are no others is not proven by this. */
  all(kind: Kind, ...parts: Bytes[]): Row[] {
    const prefix = hex(keyOf(kind, ...parts))
    return [...this.values].filter(([key, value]) => key.startsWith(prefix) && value !== null).map(([, value]) => row(value))
  }
}
