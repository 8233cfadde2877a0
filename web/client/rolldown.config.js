// For web/pack.py. The dependencies stay outside, so that a program can update them and audits can see them.
export default { input: 'src/client/index.ts', external: /^@noble\//, platform: 'neutral' }
