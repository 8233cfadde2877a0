<!-- The reason that the house keeps, if the reader committed to these very words; else the file's. -->
<script lang="ts">
  import { equal, hex, unhex, utf8 } from '../core/bytes'
  import { commit } from '../core/operations'
  import Reason from '../parts/Reason.svelte'
  import { type Review } from './duties'
  import { ask } from './server'

  const { account, review }: { account: string; review: Review } = $props()

  async function proven(): Promise<string | null> {
    const about = { account, pid: hex(review.pid), access: hex(review.access) }
    const kept = await ask<{ salt: string; reason: string } | null>('reason', about)
    const isCommitted = kept?.salt.length === 64 && equal(commit(unhex(kept.salt), 'text/plain', utf8(kept.reason)), review.reason)
    return isCommitted ? kept.reason : null
  }
</script>

{#await proven().catch(() => null) then reason}
  {#if reason === null}<Reason commitment={review.reason} />{:else}<p>Reason given: <q>{reason}</q></p>{/if}
{/await}
