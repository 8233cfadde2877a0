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

  const { access, sign, account }: { access: Uint8Array; sign: (operation: Value) => Promise<void>; account?: string } = $props()
  const salt = random(32)
  let verdict = $state<Verdict>()
  let findings = $state('')

  /** The ledger gets a commitment to the findings, so they are stored first: on the organisation's server, or else in a file. */
  async function work() {
    if (account) await post('findings', { account, salt: hex(salt), text: findings })
    else saveAs(`review-${hex(access)}.json`, JSON.stringify({ access: hex(access), verdict, findings, salt: hex(salt) }, null, 1))
    await sign(review(access, verdict!, salt, findings))
  }
</script>

<Job action={told.reviews.sign} {work}>
  <Choice question={told.reviews.verdict} answers={VERDICTS} bind:chosen={verdict} />
  <label class="field">{told.reviews.findings} <textarea required rows="3" spellcheck="false" bind:value={findings}></textarea></label>
</Job>
