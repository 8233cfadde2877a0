/** The demo's controls (p2pledger/demo/controls.py). No other server has these routes. */

import { unhex } from '../core/bytes'
import { Unavailable } from '../core/errors'
import { walletOf } from '../core/keyring'
import { secretOf } from '../core/phrase'
import { sealWallet } from '../core/wallet-file'
import { keepKey } from '../device'
import { keep, kept } from '../keep'
import { served } from '../ledger'

export type StaffRole = 'doctor' | 'desk' | 'officer' | 'operator'
export interface Hospital { name: string; id: string; patientNumber: string; signIn: Record<StaffRole, string> }
export interface Demo { phrase: string; password: string; hospitals: Hospital[]; running: string[] }

export const findDemo = (): Promise<Demo | null> => served<Demo>('./demo.json')

export async function switchNode(member: string, action: 'start' | 'stop'): Promise<Demo> {
  const path = `./demo/nodes/${encodeURIComponent(member)}/${action}`
  const answer = await fetch(path, { method: 'POST', referrerPolicy: 'same-origin' }).catch(() => null)
  if (!answer?.ok) throw new Unavailable('the demo does not answer')
  return answer.json()
}

/** Open the patients' portal as the sample patient. A wallet that this browser already has is kept. */
export async function enterAsPatient({ phrase, password, hospitals }: Demo): Promise<void> {
  if (!(await kept('wallet'))) {
    const wallet = walletOf(secretOf(phrase))
    for (const { id } of hospitals) await keepKey(wallet.secret, unhex(id))
    await keep('house', hospitals[0]!.id)
    await keep('wallet', await sealWallet(wallet, password))
  }
  location.assign('./')
}
