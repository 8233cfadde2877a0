/** The files that patients and guardians hand to each other: JSON, bytes as base64 (p2pledger/wallet/guardians.py). */

import { type Bytes, equal } from './bytes'
import { WrongFile } from './errors'

interface Place { organisation: Bytes; pid: Bytes }
interface Guardian { salt: Bytes; guardian: Bytes }
export interface Escrow { key_epoch: number; capsule: Bytes; sealed: Bytes }

export interface Papers {
  'guardian-invitation': { places: (Place & { salt: Bytes })[] }
  'guardian-acceptance': { places: (Place & Guardian & { proof: Bytes })[] }
  'guardian-card': { threshold: number; guardians: number; delay_ms: number; places: (Place & { salt: Bytes | null; guardian: Bytes | null; escrow: Escrow | null })[] }
  'recovery-request': { not_after_ms: number; places: (Place & { recovery: Bytes; key: Bytes; box: Bytes })[] }
  'guardian-approval': { kind: string; until_ms: number; places: (Guardian & { pid: Bytes; signature: Bytes })[] }
}
type Kind = keyof Papers

const LENGTHS: Record<string, number> = { organisation: 16, pid: 16, recovery: 16, salt: 32, guardian: 32, key: 32, box: 32, proof: 64, signature: 64 }
const NEEDED: Record<Kind, [numbers: string[], ofPlaces: string[]]> = {
  'guardian-invitation': [[], ['organisation', 'pid', 'salt']],
  'guardian-acceptance': [[], ['organisation', 'pid', 'salt', 'guardian', 'proof']],
  'guardian-card': [['threshold', 'guardians', 'delay_ms'], ['organisation', 'pid']],
  'recovery-request': [['not_after_ms'], ['organisation', 'pid', 'recovery', 'key', 'box']],
  'guardian-approval': [['until_ms'], ['pid', 'salt', 'guardian', 'signature']],
}

const formatOf = (kind: Kind) => `p2pledger/${kind}/1`

export const isPaper = (kind: Kind, file: string): boolean => file.includes(`"${formatOf(kind)}"`)

export const writePaper = <K extends Kind>(kind: K, chain: Bytes, paper: Papers[K]): string =>
  JSON.stringify({ format: formatOf(kind), chain, ...paper }, (_, value) => (value instanceof Uint8Array ? btoa(String.fromCharCode(...value)) : value), 1) + '\n'

/** Throws WrongFile for another kind, another chain, or a damaged file. */
export function readPaper<K extends Kind>(kind: K, chain: Bytes, file: string): Papers[K] {
  const revived = (name: string, value: unknown) =>
    typeof value === 'string' && name !== 'format' && name !== 'kind' ? Uint8Array.from(atob(value), (one) => one.charCodeAt(0)) : value
  const [numbers, ofPlaces] = NEEDED[kind]
  const isWhole = (place: Record<string, unknown>) => ofPlaces.every((name) => place[name] instanceof Uint8Array && place[name].length === LENGTHS[name])
  try {
    const { format, chain: of, ...paper } = JSON.parse(file, revived)
    const hasNumbers = numbers.every((name) => Number.isSafeInteger(paper[name]) && paper[name] >= 0)
    if (format === formatOf(kind) && equal(chain, of) && hasNumbers && paper.places.length > 0 && paper.places.every(isWhole)) return paper
  } catch {
    // said below
  }
  throw new WrongFile(`not a ${kind} of this ledger`)
}
