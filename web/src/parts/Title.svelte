<!-- A screen's heading takes the focus, so that keyboards and screen readers begin there. -->
<script lang="ts">
  const { text, lead, tabTitle }: { text: string; lead?: string; tabTitle?: string } = $props()
  let heading: HTMLElement

  $effect(() => void (document.title = tabTitle ?? text))
  $effect(() => {
    void text
    heading.focus({ preventScroll: true })
    scrollTo(0, 0)
  })
</script>

<h1 tabindex="-1" bind:this={heading}>{text}</h1>
{#if lead}<p class="lead">{lead}</p>{/if}
