<!-- Warns that a key replacement is unfinished, and resumes it. -->
<script lang="ts">
  import { type Member } from '../core/founding'
  import { type Ledger } from '../ledger'
  import { shown, words } from '../words'
  import { replaceKeys } from './replacing'
  import Unlock from './Unlock.svelte'

  const { ledger, members, next }: { ledger: Ledger; members: readonly Member[]; next: () => void } = $props()
</script>

<div class="note alarm" role="alert">
  <p>{words.lost.unfinished(shown.list(members.map((one) => one.name)))}</p>
  <Unlock action={words.lost.lockOut} use={(wallet, passphrase) => replaceKeys(ledger, wallet, passphrase).then(() => next())} />
</div>
