<!-- The consortium for whoever has the secret that `portal serve --operator` prints. -->
<script lang="ts">
  import Header from '../parts/Header.svelte'
  import Consortium from './Consortium.svelte'
  import { Declined } from './server'
  import { told } from './words'

  // The secret leaves the address bar, where others could read it.
  if (location.hash) sessionStorage.setItem('operator', location.hash.slice(1))
  history.replaceState(null, '', location.search)

  async function examine() {
    const headers = { authorization: `Bearer ${sessionStorage.getItem('operator')}` }
    const answer = await fetch('./doctor.json', { headers, signal: AbortSignal.timeout(90_000) })
    if (answer.ok) return answer.json()
    const wrong = told.consortium.wrongSecret
    throw new Declined(answer.status, answer.status < 500 ? wrong : await answer.text())
  }
</script>

<svelte:window onhashchange={() => location.reload()} />

<Header />
<main class="wide"><Consortium {examine} /></main>
