<!-- Shows the reason that the organisation has stored if it matches the reader's commitment, and otherwise asks for the file. -->
<script lang="ts">
  import { hex } from '../../core/bytes'
  import { provenReason } from '../../core/reasons'
  import Reason from '../../parts/Reason.svelte'
  import { type Review } from './duties'
  import { post } from '../server'
  import { told } from '../words'

  const { account, review }: { account: string; review: Review } = $props()

  async function proven(): Promise<string | null> {
    const about = { account, pid: hex(review.pid), access: hex(review.access) }
    return provenReason(await (await post('reason', about)).text(), review.reason)
  }
</script>

{#await proven().catch(() => null) then reason}
  {#if reason === null}<Reason commitment={review.reason} />{:else}<p>{told.fields.reason}: <strong><q>{reason}</q></strong></p>{/if}
{/await}
