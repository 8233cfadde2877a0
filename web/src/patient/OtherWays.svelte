<!-- For links that open in the wrong browser, and for the files that the command line reads and writes. -->
<script lang="ts">
  import { type Snippet } from 'svelte'
  import { WrongLink } from '../core/errors'
  import Form from '../parts/Form.svelte'
  import Pick from '../parts/Pick.svelte'
  import { words } from '../words'

  const { take, children }: { take: (text: string) => unknown; children?: Snippet } = $props()
  const told = words.links
  let pasted = $state('')

  function open() {
    const [fragment] = pasted.match(/#[a-z]+=[\w-]+/) ?? []
    if (!fragment) throw new WrongLink('no link of this portal')
    pasted = ''
    location.hash = fragment
  }
</script>

<details class="limits">
  <summary>{told.other}</summary>
  <Form action={told.open} tone="plain" work={open}><label class="field">{told.paste} <input required autocomplete="off" bind:value={pasted} /></label></Form>
  <Pick label={told.file} take={async (file) => take(await file.text())} />
  <p class="actions">{@render children?.()}</p>
</details>
