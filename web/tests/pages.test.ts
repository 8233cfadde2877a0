import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { concat, equal, hex, u64, unhex } from '../src/core/bytes'
import { claim, firstBoxSecrets, parseCode, readIssuedCode, separate } from '../src/core/claim'
import { type Value, pack, unpack } from '../src/core/codec'
import { isSigned } from '../src/core/crypto'
import { personaAt, seedOf } from '../src/core/keyring'
import { type ActorKind, grant, revoke, transaction } from '../src/core/operations'
import { PhraseError, phraseOf, secretOf } from '../src/core/phrase'
import { wholeLog } from '../src/core/log'

const vectors = JSON.parse(readFileSync(new URL('../../tests/releases/vectors/pages.json', import.meta.url), 'utf8'))
const secret = unhex(vectors.secret)

test('a wallet from its words', () => {
  expect(hex(secretOf(vectors.phrase))).toBe(vectors.secret)
  expect(hex(secretOf(`  ${vectors.phrase.toUpperCase().split(' ').join('   ')} `))).toBe(vectors.secret)
  expect(phraseOf(secret)).toBe(vectors.phrase)
  const words = vectors.phrase.split(' ')
  expect(() => secretOf(words.slice(1).join(' '))).toThrow(PhraseError)
  expect(() => secretOf(['zzzz', ...words.slice(1)].join(' '))).toThrow('unknown')
  expect(() => secretOf([words[1], words[0], ...words.slice(2)].join(' '))).toThrow('checksum')
})

test('values have one spelling', () => {
  for (const one of vectors.spellings) expect(hex(pack(unpack(unhex(one))))).toBe(one)
  for (const one of vectors.misspelled) expect(() => unpack(unhex(one)), one).toThrow()
})

test('signatures hold exactly where libsodium says so', () => {
  const other = vectors.signatures.filter((one: any) => isSigned(unhex(one.key), unhex(one.message), unhex(one.signature)) !== one.good)
  expect(other).toEqual([])
})

test('consents, their cards and their ends are the bytes that Python makes', async () => {
  for (const one of vectors.consents) {
    const patient = personaAt(secret, unhex(one.organisation))
    expect([patient.did, patient.account, patient.box].map(hex)).toEqual([one.did, one.account, one.box])
    const [actorSalt, consentId, cardSalt] = one.random.map(unhex)
    const { operation, card } = grant(patient, {
      reader: unhex(one.reader), kind: one.kind as ActorKind, purposes: one.purposes, fromMs: one.from_ms, toMs: one.to_ms,
      compartments: one.compartments.map((part: any) => ({ handle: unhex(part.handle), name: part.name })),
    }, { consentId, actorSalt, cardSalt })
    expect(card).toBe(one.card)
    const chain = unhex(vectors.chain)
    const sent = await transaction(chain, patient, one.nonce, one.expires_ms, [operation])
    expect(hex(sent.data)).toBe(one.grant)
    expect(hex(sent.id)).toBe(one.grant_id)
    expect(hex((await transaction(chain, patient, one.nonce + 1, one.expires_ms, [revoke(consentId)])).data)).toBe(one.revoke)
  }
})

test('a log that is longer than a reply is asked for page by page', async () => {
  const pid = new Uint8Array(16)
  const all = Array.from({ length: 5 }, (_, at) => new Uint8Array([at]))
  const head = { count: 5, hash: pid, releases: 3, releasesHash: pid }
  const ask = async (line: number, report: number) => {
    const lines = all.slice(line - 1, line + 1)
    return { lines, releases: line + lines.length > 5 ? all.slice(0, 3).slice(report - 1, report + 1) : [] }
  }
  expect(await wholeLog(head, ask)).toEqual({ lines: all, releases: all.slice(0, 3) })
  expect(await wholeLog({ ...head, count: 3, releases: 0 }, ask), 'what came after the proven head is left').toEqual({ lines: all.slice(0, 3), releases: [] })
  await expect(wholeLog(head, async () => ({ lines: [], releases: [] }))).rejects.toThrow('ends before')
})

test('every number and length is read in its shortest form, and in no other', () => {
  const kinds: [number[], number[], (size: number) => Value, boolean][] = [
    [[0xcc, 0xcd, 0xce, 0xcf], [1, 2, 4, 8], (size) => size, false],
    [[0xc4, 0xc5, 0xc6], [1, 2, 4], (size) => new Uint8Array(size), true],
    [[0xd9, 0xda, 0xdb], [1, 2, 4], (size) => '\0'.repeat(size), true],
    [[0xdc, 0xdd], [2, 4], (size) => Array(size).fill(0), true],
  ]
  for (const [marks, widths, make, hasBody] of kinds)
    for (const size of [0, 15, 16, 31, 32, 127, 128, 255, 256, 65_535, 65_536, ...(hasBody ? [] : [2 ** 32 - 1, 2 ** 32])])
      marks.forEach((mark, at) => {
        if (size >= 256 ** widths[at]!) return
        const spelled = concat(Uint8Array.of(mark), u64(size).slice(-widths[at]!), new Uint8Array(hasBody ? size : 0))
        if (equal(spelled, pack(make(size)))) expect(equal(pack(unpack(spelled)), spelled)).toBe(true)
        else expect(() => unpack(spelled), `${mark} ${size}`).toThrow('one spelling')
      })
}, 60_000)

test('a claim is the bytes that Python makes, and hands over the first box key', async () => {
  const made = vectors.claim
  const code = parseCode(` ${made.code.toLowerCase().replace('0', 'o').replace('1', 'l')} `)!
  expect(hex(code.signer.account)).toBe(made.key)
  for (const wrong of [made.code.replace('2', '3'), made.code.slice(1), `${made.code}0`, '']) expect(parseCode(wrong)).toBeNull()
  const issued = readIssuedCode(unpack(unhex(made.issued)) as Value[])
  const box = seedOf(secret, issued.custodian, 'box')
  const operation = claim(code, issued, box) as Uint8Array[]
  const { data } = await transaction(unhex(vectors.chain), personaAt(secret, issued.custodian), 1, 2 ** 41, [operation], [code.signer])
  expect(hex(data)).toBe(made.transaction)
  expect(firstBoxSecrets({ box: unhex(made.first_box), wrapped: operation[3]! }, issued.pid, [secret, box]).map(hex)).toEqual([made.first_secret])
  expect(hex(pack(separate(issued.pid, issued.custodian)))).toBe(made.separation)
})
