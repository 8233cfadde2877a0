/** A request to register a parent or legal guardian, or to end that (p2pledger/portal/staff/proxy_desk.py). */

import { hex } from '../core/bytes'
import { sha256 } from '../core/crypto'
import { shown } from '../words'
import { Declined } from './server'
import { told } from './words'

export interface ProxyChange {
  id: string
  digest: string
  /** The other organisation: the witness, or for a witness the patient's hospital. */
  organisation: string
  hospital: string
  pid: string
  patient: string
  birthDate: string | null
  proxy: string
  clerk: string
  kind: 'parent' | 'guardian' | 'attorney' | 'end'
  powers: ('read' | 'consent' | 'erase')[]
  untilMs: number | null
  state: 'waiting' | 'declined' | 'done' | 'overtaken'
}

export function sentenceOf({ kind, proxy, patient, powers, untilMs }: ProxyChange): string {
  const words = told.desk.proxies
  if (kind === 'end') return words.ends(proxy, patient)
  const may = shown.list(powers.map((power) => words.powers[power]))
  return words.acts(proxy, patient, words.roles[kind], may, shown.moment(untilMs!))
}

/** Return the SHA-256 of a scanned document, which stays in the browser. Throws Declined if none is chosen. */
export async function hashOf(files: FileList | undefined): Promise<string> {
  if (!files?.[0]?.size) throw new Declined(400, told.desk.proxies.noScan)
  return hex(sha256(new Uint8Array(await files[0].arrayBuffer())))
}
