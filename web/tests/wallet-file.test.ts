import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { hex, unhex, utf8 } from '../src/core/bytes'
import { boxOpener, openObject } from '../src/core/opening'
import { phraseOf } from '../src/core/phrase'
import { openWallet, sealWallet } from '../src/core/wallet-file'

const python = process.env.PYTHON ?? 'python3'
const source = new URL('../..', import.meta.url)
const run = (code: string, ...given: string[]) => execFileSync(python, ['-c', code, ...given], { cwd: source, encoding: 'utf8' }).trim()
const folder = mkdtempSync(join(tmpdir(), 'pages-'))

test('a wallet of the command line opens here', async () => {
  const file = join(folder, 'one.key')
  const words = run('import sys; from pathlib import Path; from p2pledger.wallet.keyring import Wallet; print(Wallet.create(Path(sys.argv[1]), "Zürich 7", "interactive").phrase)', file)
  const opened = await openWallet(readFileSync(file, 'utf8'), 'Zürich 7')
  expect(phraseOf(opened!.secret)).toBe(words)
  expect(await openWallet(readFileSync(file, 'utf8'), 'zürich 7')).toBeNull()
}, 60_000)

test('a wallet from here opens on the command line', async () => {
  const secret = crypto.getRandomValues(new Uint8Array(32))
  const file = join(folder, 'two.key')
  writeFileSync(file, await sealWallet({ secret, former: [], recovered: [], ids: [[new Uint8Array(16), new Uint8Array(16).fill(9)]] }, 'kürbis'), { mode: 0o600 })
  const found = run('import sys; from pathlib import Path; from p2pledger.wallet.keyring import Wallet; w = Wallet.load(Path(sys.argv[1]), lambda _: "kürbis"); print(w.secret.hex(), w.at(bytes(16)).did.hex())', file)
  expect(found).toBe(`${hex(secret)} ${'09'.repeat(16)}`)
}, 60_000)

// A Japanese keyboard types U+3000 for a space, and pasted text may have decomposed letters.
const [TYPED, NORMAL] = ['Zu\u0308rich\u30007', 'Z\u00fcrich 7']
/** Seal with the command line's code at the lowest cost. Earlier releases did so without `_normal`. */
const SEAL = `
import sys; from pathlib import Path; from p2pledger.wallet import passphrase; from p2pledger.wallet.keyring import Wallet
passphrase._LEVELS["interactive"] = (1, 8192)
if sys.argv[3] == "earlier": passphrase._normal = lambda text: text
Wallet.create(Path(sys.argv[1]), sys.argv[2], "interactive"); print(Path(sys.argv[1]).read_text())`

test.each([
  ['current', TYPED, TYPED],
  ['earlier', TYPED, TYPED],
  ['earlier', NORMAL.normalize('NFD'), NORMAL],
])('a wallet of the %s release, sealed with %j, opens with %j', async (release, sealed, typed) => {
  const text = run(SEAL, join(mkdtempSync(join(folder, 'form-')), 'wallet.key'), sealed, release)
  expect(await openWallet(text, typed)).not.toBeNull()
})

test('a wallet from here opens on the command line, whichever keyboard types its passphrase', async () => {
  const [secret, file] = [new Uint8Array(32).fill(7), join(folder, 'three.key')]
  writeFileSync(file, await sealWallet({ secret, former: [], recovered: [], ids: [] }, TYPED, 'passkey'), { mode: 0o600 })
  const load = 'import sys; from pathlib import Path; from p2pledger.wallet.keyring import Wallet; print(Wallet.load(Path(sys.argv[1]), lambda _: sys.argv[2]).secret.hex())'
  expect(run(load, file, NORMAL)).toBe(hex(secret))
})

test('what a custodian seals with AES-256-GCM opens, for its context alone', async () => {
  const sealed = unhex(run('from p2pledger.records.manifest import Algorithm, BoxKey, _seal; print(_seal(b"rash", b"here", [BoxKey(bytes(32)).public], Algorithm.AES_256_GCM, bytes(32)).hex())'))
  const open = boxOpener(new Uint8Array(32))
  expect(await openObject(sealed, utf8('here'), open)).toEqual(utf8('rash'))
  await expect(openObject(sealed, utf8('there'), open)).rejects.toThrow('do not open')
}, 60_000)
