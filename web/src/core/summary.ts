/** What a patient wants one hospital to know in an emergency, as `access emergency store` takes it (records/emergency.py). */

import { type Bytes, random } from './bytes'
import { pack } from './codec'
import { said } from './crypto'
import { type Member } from './founding'
import { type Persona } from './keyring'
import { encrypt, sealTo } from './sealing'

export async function sealSummary(chain: Bytes, patient: Persona, house: Member, content: Bytes, madeMs: number): Promise<Bytes> {
  const key = random(32)
  const about = [patient.did, house.organisation, madeMs]
  const signature = await patient.sign(said('p2pl/emergency-capsule/1', chain, pack([...about, content])))
  const open = [chain, ...about, patient.account, sealTo(house.box, key)]
  return pack([...open, ...encrypt(key, pack([content, signature]), pack(open))])
}
