<!-- Says which merged records a hidden visit has closed, and lets her reopen those that she has claimed. -->
<script lang="ts">
  import { equal, hex } from '../core/bytes'
  import { words } from '../words'
  import { consentWords } from './consent-words'
  import { type Patient } from './patient.svelte'
  import { closedBy, reopen } from './reopening'
  import { isOpen, signConsents } from './restricting'
  import { shortId } from './sentences'
  import Unlock from './Unlock.svelte'

  const { patient }: { patient: Patient } = $props()
  const told = consentWords.reopen
  const open = $derived(patient.view.permissions.filter((one) => isOpen(patient, one)))
</script>

{#each patient.view.status?.merged ?? [] as pid (hex(pid))}
  {@const closing = closedBy(open, pid)}
  {#if closing.length}
    <div class="note warning">
      <p>{told.closed(shortId(pid))}</p>
      {#if patient.view.claimed?.some((one) => equal(one, pid))}
        <p class="sentence">{told.reveals}</p>
        <Unlock action={told.action} isFolded use={() => signConsents(patient, [reopen(pid, closing)])} />
      {:else}
        <p>{told.needsCode} <a href="#claim">{words.start.ways.code}</a></p>
      {/if}
    </div>
  {/if}
{/each}
