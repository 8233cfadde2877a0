// A page of another origin than the portal's. test_typescript.py bundles it, and calls `run` in Chromium.

import { type ConnectOptions, ProofError, connect } from 'p2pledger'
import { abi } from './kinds.ts'

async function run(options: ConnectOptions, liar: string, counter: number): Promise<string[]> {
  const kinds = await (await connect(options)).contract(abi)
  const { id, cursor } = await kinds.call('count', { counter })
  const { value: event } = await kinds.events({ from: cursor }).next()
  const lying = await (await connect({ ...options, url: liar })).contract(abi)
  return [
    `found: ${(await kinds.lookUp(id))?.cursor === cursor}`,
    `row: ${await kinds.row('counts', counter)}`,
    `page: ${(await kinds.page('counts', { equal: [counter] })).rows.map(({ key }) => key)}`,
    `event: ${event?.name}`,
    `forgery noticed: ${await lying.row('counts', counter).catch((error) => error instanceof ProofError)}`,
  ]
}

Object.assign(globalThis, { run })
