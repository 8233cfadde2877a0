<!-- A browser keeps keys for one site only. This passes the current link on to the portal at which the visitor joined. -->
<script lang="ts">
  import { hex } from '../core/bytes'
  import { type Ledger } from '../ledger'
  import { words } from '../words'

  const { ledger }: { ledger: Ledger } = $props()

  async function portals() {
    const members = ledger.membersWithServer().length ? await ledger.houses().catch(() => ledger.founding.founders) : []
    return members.filter((one) => ledger.serverFor(one.organisation) !== location.href)
  }
</script>

{#await portals() then others}
  {#if others.length}
    <div class="note">
      <p>{words.links.portals}</p>
      <p class="actions">
        {#each others as one (hex(one.organisation))}<a class="button" href="{ledger.serverFor(one.organisation)}/{location.hash}">{one.name}</a>{/each}
      </p>
    </div>
  {/if}
{/await}
