/**
 * What a client believes, and why (p2pledger/client/verify.py): every answer leads back to the founders' signatures.
 *
 * The gateway and its node are not believed in anything: what fails here is never shown.
 */

import { type Bytes, compare, concat, demand, equal } from './bytes'
import { pack } from './codec'
import { sha256, tagged } from './crypto'
import { sourceOf } from './decoding'
import { type Founding, type Header } from './founding'
import { bytes } from './rows'
import { type ProvenValue, type ReceiptEvidence, type StateProof, type ValuesReply } from './wire/chain'

/** The state under `root` says `value` at `key`; null: proven to be absent. */
export function checkValue({ leaves, path }: StateProof, key: Bytes, value: Bytes | null, root: Bytes): void {
  const hashed = tagged('p2pl/state-key/1', key)
  // The members can raise the depth. Leaves and nodes hash differently, so only the true depth leads to the root.
  const depth = path.length / 7
  demand([6, 7, 8, 9].includes(depth), 'a state proof of another length')
  const bucketOf = (name: Bytes) => ((name[0]! << 24) | (name[1]! << 16) | (name[2]! << 8) | name[3]!) >>> (32 - 3 * depth)
  const bucket = bucketOf(hashed)
  leaves.forEach((leaf, at) => {
    demand(bucketOf(leaf[0]!) === bucket, 'a leaf in the wrong bucket')
    demand(at === 0 || compare(leaves[at - 1]![0]!, leaf[0]!) < 0, 'leaves out of order')
  })
  let reached = leaves.length ? sha256(concat(new Uint8Array([0]), ...leaves.flat())) : sha256(new Uint8Array())
  for (let level = 0; level < depth; level++) {
    const place = (bucket >> (3 * level)) & 7
    const siblings = path.slice(7 * level, 7 * level + 7)
    reached = sha256(concat(new Uint8Array([1]), ...siblings.slice(0, place), reached, ...siblings.slice(place)))
  }
  demand(equal(reached, root), 'a state proof that leads to another root')
  const found = leaves.find((leaf) => equal(leaf[0]!, hashed))
  demand(value === null ? found === undefined : found !== undefined && equal(found[1]!, sha256(value)), 'the state says something else')
}

/** Check values against the root of the checkpoint at `height`, which one of these final headers must list. */
export function checkValues(headers: readonly Header[], height: number, values: readonly ProvenValue[]): void {
  const root = headers.flatMap((header) => header.stateRoots).find((one) => one.height === height)
  demand(root !== undefined, `no state root of height ${height}`)
  for (const { key, value, proof } of values) checkValue(proof, key, value, root.root)
}

/** Check a reply's values, and return the last header up to which no transaction can have changed them. */
export function checkValuesReply(founding: Founding, { height, values, anchor }: ValuesReply): Header {
  const headers = founding.headers(anchor)
  demand(headers[0]!.height === height, 'a proof that does not begin at its checkpoint')
  checkValues(headers, height, values)
  const busy = headers.findIndex((header, at) => at > 0 && header.batches.length > 0)
  return headers.at(busy < 0 ? -1 : busy - 1)!
}

/** RFC 9162, section 2.1.3.2. */
export function rootFromPath(leaf: Bytes, index: number, size: number, path: readonly Bytes[]): Bytes {
  demand(index >= 0 && index < size, `leaf ${index} of a tree of ${size}`)
  const steps = [...path]
  let reached = leaf
  for (let at = index, last = size - 1; last > 0; at = Math.floor(at / 2), last = Math.floor(last / 2)) {
    if (at % 2 === 0 && at === last) continue
    const sibling = steps.shift()
    demand(sibling !== undefined, 'a path that is too short')
    reached = at % 2 ? sha256(concat(new Uint8Array([1]), sibling, reached)) : sha256(concat(new Uint8Array([1]), reached, sibling))
  }
  demand(steps.length === 0, 'a path that is too long')
  return reached
}

export interface Receipt { height: number; transaction: Bytes; code: number }

/** A receipt that is final (ReceiptEvidence), with its events unless they were left out. */
export function checkReceipt(founding: Founding, { executed: { receipt, events }, proof, anchor }: ReceiptEvidence): Receipt {
  demand(!events || equal(sha256(pack(events)), receipt.eventsHash), 'events of another receipt')
  const { executedHeight, effectsRoots } = founding.headers(anchor)[0]!
  const leaf = sha256(concat(new Uint8Array([0, 0x72]), pack(sourceOf(receipt))))
  const reached = rootFromPath(leaf, receipt.index, proof.size, proof.path)
  demand(equal(reached, bytes(effectsRoots[receipt.height - (executedHeight - effectsRoots.length) - 1])), 'the receipt is not in the tree of its height')
  return receipt
}
