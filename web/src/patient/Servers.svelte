<!-- Where an answer is late, old or wrong: the servers of the other members. -->
<script lang="ts">
  import { hex, unhex } from '../core/bytes'
  import { type Member } from '../core/founding'
  import { kept } from '../keep'
  import { type Ledger } from '../ledger'
  import { words } from '../words'

  const { ledger, members, own, again }: { ledger: Ledger; members: readonly Member[]; own?: Uint8Array; again: () => void } = $props()
  let through = $derived(ledger.through(own))
  const others = $derived(members.filter((one) => ledger.hasServer(one.organisation) && hex(one.organisation) !== through))

  async function choose(member: Member) {
    const entered = await kept('house')
    through = hex(member.organisation)
    ledger.askThrough(through, own ?? (entered ? unhex(entered) : undefined))
    again()
  }
</script>

{#if others.length}
  <div class="note">
    <p>{words.errors.elsewhere} {words.hospitals.mayLink}</p>
    <p class="actions">
      {#each others as one (hex(one.organisation))}<button onclick={() => choose(one)}>{words.errors.through(one.name)}</button>{/each}
    </p>
  </div>
{/if}
