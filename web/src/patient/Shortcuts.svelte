<!-- The short list on which a patient's phone opens. -->
<script lang="ts">
  import { words } from '../words'

  const { results, medicines, letters } = words.shortcuts
  const { looked, may } = words.nav
  const links = { 'records=results': results, 'records=medicines': medicines, 'records=letters': letters, looked, may }
</script>

<div>
  {#each Object.entries(links) as [place, name] (place)}<a class="button" href="#{place}">{name}</a>{/each}
</div>

<style>
  div {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(12rem, 1fr));
    gap: 0.4rem;
    margin-bottom: 1.5rem;
  }
</style>
