<!-- The short list on which a patient's phone opens. -->
<script lang="ts">
  import { words } from '../words'

  const { results, medicines, letters } = words.shortcuts
  const { looked, may } = words.nav
  const links = { 'records=results': results, 'records=medicines': medicines, 'records=letters': letters, looked, may }
</script>

<div>
  {#each Object.entries(links) as [place, name] (place)}<a href="#{place}">{name}</a>{/each}
</div>

<style>
  div {
    max-width: 42rem;
    margin: 0.75rem 0 1.5rem;
    background: var(--card);
    border: 1px solid var(--line);
    border-radius: var(--radius);
  }
  a {
    display: flex;
    align-items: center;
    justify-content: space-between;
    padding: 0.9rem 1.1rem;
    font-size: 1.15rem;
    font-weight: 600;
    text-decoration: none;
  }
  a + a {
    border-top: 1px solid var(--line);
  }
  a::after {
    content: '';
    padding: 0.22rem;
    border: solid;
    border-width: 2px 2px 0 0;
    rotate: 45deg;
  }
  @media print {
    div {
      display: none;
    }
  }
</style>
