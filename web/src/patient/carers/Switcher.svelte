<!-- Switches between the carer's own records and those of the people for whom she acts. -->
<script lang="ts">
  import { consentWords } from '../consent-words'
  import { caredFor, placeFor } from './appointments'

  /** `current` is the id of the person for whom she is acting now. */
  const { current }: { current?: string } = $props()
  const told = consentWords.carers
</script>

{#await caredFor() then people}
  <nav class="row" aria-label={told.whose}>
    <span>{told.whose}</span>
    <a class="button quiet" class:solid={!current} aria-current={!current} href="#looked">{told.myself}</a>
    {#each people as one (one.id)}
      {@const isCurrent = one.id === current}
      <a class="button quiet" class:solid={isCurrent} aria-current={isCurrent} href="#{placeFor(one)}">
        {one.name}
      </a>
    {/each}
  </nav>
{/await}

<style>
  nav {
    margin: 0.5rem 0 1.25rem;
  }
</style>
