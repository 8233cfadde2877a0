<!-- Shows each different reason that the organisation has stored and that matches the reader's commitment, and otherwise asks for the file. -->
<script lang="ts">
  import { hex } from '../../core/bytes'
  import { provenReason } from '../../core/reasons'
  import Reason from '../../parts/Reason.svelte'
  import { type Review } from './duties'
  import { post } from '../server'
  import { told } from '../words'

  const { account, reviews }: { account: string; reviews: readonly Review[] } = $props()

  async function proven(review: Review): Promise<string | null> {
    const about = { account, pid: hex(review.pid), access: hex(review.access) }
    return provenReason(await (await post('reason', about)).text(), review.reason)
  }
</script>

{#await Promise.all(reviews.map((one) => proven(one).catch(() => null))) then reasons}
  {#each new Set(reasons.filter((one) => one !== null)) as reason (reason)}<p>{told.fields.reason}: <strong><q>{reason}</q></strong></p>{/each}
  {#each reviews.filter((_, at) => reasons[at] === null) as review (hex(review.access))}<Reason commitment={review.reason} />{/each}
{/await}
