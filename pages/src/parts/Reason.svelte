<!-- The reason of an emergency (p2pledger/pages/reasons.py), shown only if the reader committed to it at the time. -->
<script lang="ts">
  import { type Bytes, demand, equal, unhex, utf8 } from '../core/bytes'
  import { WrongFile } from '../core/errors'
  import { commit } from '../core/operations'
  import { text } from '../core/rows'
  import { words } from '../words'
  import Pick from './Pick.svelte'

  const { commitment }: { commitment: Bytes } = $props()
  let proven = $state<string>()

  async function take(file: File) {
    try {
      const { salt, reason } = JSON.parse(await file.text())
      demand(salt.length === 64 && equal(commit(unhex(salt), 'text/plain', utf8(text(reason))), commitment), 'another reason')
      proven = reason
    } catch {
      throw new WrongFile('not the reason of this access')
    }
  }
</script>

<details>
  <summary>{words.allow.why}</summary>
  {#if proven === undefined}<Pick label={words.looked.askReason} {take} />{:else}<p role="status">{words.looked.reason} <q>{proven}</q></p>{/if}
</details>
