<script lang="ts">
  import { hex, random } from '../../core/bytes'
  import { type Value } from '../../core/codec'
  import { type Verdict, review } from '../../core/operations'
  import { saveAs } from '../../files'
  import Choice from '../../parts/Choice.svelte'
  import Job from '../Job.svelte'
  import { post } from '../server'
  import { VERDICTS } from './calls'
  import { told } from '../words'

  const { accesses, sign, account }: { accesses: Uint8Array[]; sign: (operations: Value[]) => Promise<void>; account?: string } = $props()
  const salt = random(32)
  let verdict = $state<Verdict>()
  let findings = $state('')

  /** The ledger gets a commitment to the findings, so they are stored first: on the organisation's server, or else in a file. */
  async function work() {
    const ids = accesses.map((one) => hex(one))
    if (account) await post('findings', { account, salt: hex(salt), text: findings })
    else saveAs(`review-${ids[0]}.json`, JSON.stringify({ access: ids[0], accesses: ids, verdict, findings, salt: hex(salt) }, null, 1))
    await sign(accesses.map((access) => review(access, verdict!, salt, findings)))
  }
</script>

<Job action={told.reviews.sign} {work}>
  <Choice question={told.reviews.verdict} answers={VERDICTS} bind:chosen={verdict} />
  <label class="field">{told.reviews.findings} <textarea required rows="3" spellcheck="false" bind:value={findings}></textarea></label>
</Job>
