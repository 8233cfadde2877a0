<script lang="ts">
  import { Code, Explained, NoPasskey, ProofError, Refused, TooMuch, Unavailable, WrongFile, WrongLink } from '../core/errors'
  import { words } from '../words'

  const { error, again, about = '' }: { error: unknown; about?: string; again?: () => void } = $props()
  const told = words.errors
  const refusals: Record<number, string> = { [Code.late]: told.clock, [Code.notOwner]: told.key, [Code.suspended]: told.key, [Code.frozen]: told.frozenRefusal }

  function sentence(): string {
    if (error instanceof ProofError) return told.unproven
    if (error instanceof Refused) return refusals[error.code] ?? told.refused(error.code)
    if (error instanceof Explained) return error.message
    if (error instanceof WrongLink) return words.links.wrong
    if (error instanceof WrongFile) return told.file
    if (error instanceof TooMuch) return told.tooMuch
    if (error instanceof NoPasskey) return told.passkey
    if (error instanceof Unavailable) return told.away
    console.error(error)
    return told.browser
  }
</script>

<div class="note {error instanceof ProofError ? 'alarm' : 'error'}" role="alert">
  <p>{about}{sentence()}</p>
  {#if again}<p class="actions"><button onclick={again}>{told.again}</button></p>{/if}
</div>
