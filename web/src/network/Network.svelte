<!-- The network page. The address's fragment holds the height or hash of the block that is shown. -->
<script lang="ts">
  import Header from '../parts/Header.svelte'
  import Block from './Block.svelte'
  import Overview from './Overview.svelte'
  import { networkWords } from './words'

  const told = networkWords
  const searched = () => new URLSearchParams(location.hash.slice(1)).get('q')
  let query = $state(searched())
  let typed = $state('')

  function onsubmit(event: Event) {
    event.preventDefault()
    location.hash = String(new URLSearchParams({ q: typed.trim() }))
  }
</script>

<svelte:window onhashchange={() => (query = searched())} />

<Header>
  <form role="search" {onsubmit}>
    <span class="field"><input type="search" required maxlength="100" aria-label={told.query} placeholder={told.query} bind:value={typed} /></span>
    <button>{told.search}</button>
  </form>
</Header>
<main class="wide">
  {#if query}{#key query}<Block {query} />{/key}{:else}<Overview />{/if}
  <p class="limits">{told.limits} <a href="./api/v1/openapi.json">{told.api}</a></p>
</main>

<style>
  form { display: flex; gap: 0.5rem; padding: 0.4rem 0; }
  .field, input { margin: 0; }
</style>
