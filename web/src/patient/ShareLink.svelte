<!-- Hands a link to the phone's messengers, or else to the clipboard. Somebody in the same room can scan it instead. -->
<script lang="ts">
  import Qr from '../parts/Qr.svelte'
  import { words } from '../words'

  const { action, fragment }: { action: string; fragment: string } = $props()
  /** Phone cameras cannot read a denser code from another phone's screen. */
  const QR_LENGTH_MAX = 1200
  const told = words.links
  const url = $derived(location.origin + location.pathname + fragment)
  let isShown = $state(false)
  let isCopied = $state(false)

  async function share() {
    isShown = true // The link stays on the screen, in case sharing is cancelled or copying is refused.
    if (navigator.share) await navigator.share({ url }).catch(() => null)
    else isCopied = await navigator.clipboard.writeText(url).then(() => true, () => false)
  }
</script>

<p class="actions"><button class:solid={!isShown} onclick={share}>{action}</button></p>
{#if isCopied}<p class="note success" role="status">{told.copied}</p>{/if}
{#if isShown}
  <label class="field">{told.link} <input readonly value={url} onfocus={({ currentTarget }) => currentTarget.select()} /></label>
  {#if url.length <= QR_LENGTH_MAX}<details><summary>{told.scan}</summary><Qr text={url} label={words.start.code} /></details>{/if}
{/if}
