import { expect, test } from 'vitest'
import { WrongLink } from '../src/core/errors'
import { type GuardianMessage, readMessage, spokenCode, writeMessage } from '../src/core/links'

const filled = (length: number, byte: number) => new Uint8Array(length).fill(byte)
const [chain, organisation, pid, salt, guardian, signature] = [filled(32, 1), filled(16, 2), filled(16, 3), filled(32, 4), filled(32, 5), filled(64, 255)]
const place = { organisation, pid, salt, escrow: { key_epoch: 1, capsule: filled(8, 6), sealed: filled(8, 7) } }
const approval = { kind: 'recover', until_ms: 2 ** 41, places: [{ pid, salt, guardian, signature }] }
const offered = { notAfterMs: 2 ** 41, keys: [{ organisation, key: filled(32, 8), box: filled(32, 9) }] }
const messages: GuardianMessage[] = [
  { kind: 'invite', name: 'Zoë <b>', places: [place, { ...place, escrow: null }] },
  { kind: 'accept', places: [{ organisation, pid, salt, guardian, proof: signature }] },
  { kind: 'ask', offered },
  { kind: 'approve', approval, card: { threshold: 2, guardians: 3, delay_ms: 1000, places: [{ ...place, guardian: null }] } },
  { kind: 'freeze', approvals: [approval, approval] },
]

test('links keep their recorded format, because members run different releases', async () => {
  const lines = [...messages.map((one) => writeMessage(chain, one)), spokenCode(offered)]
  await expect(lines.join('\n') + '\n').toMatchFileSnapshot('links.txt')
})

test.each(messages)('a link of kind $kind is read back, unless it is cut, changed or of another ledger', (message) => {
  const content = writeMessage(chain, message).split('=')[1]!
  expect(readMessage(chain, content)).toEqual(message)
  expect(content).toMatch(/[A-Za-z0-9]$/)
  expect(() => readMessage(filled(32, 0), content)).toThrow(WrongLink)
  for (let at = 0; at < content.length - 1; at++) {
    const changed = content.slice(0, at) + (content[at] === 'A' ? 'B' : 'A') + content.slice(at + 1)
    for (const damaged of [changed, content.slice(0, at)]) expect(() => readMessage(chain, damaged)).toThrow(WrongLink)
  }
})
