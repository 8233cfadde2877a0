<script lang="ts">
  import Trouble from '../../parts/Trouble.svelte'
  import { Declined, SIGNED_OUT } from '../server'
  import { told } from '../words'

  const { error }: { error: unknown } = $props()
</script>

{#if error instanceof Declined}
  <p class="note error" role="alert">{error.message} {#if error.status === SIGNED_OUT}<a href="./staff/sign-in">{told.session.signIn}</a>{/if}</p>
{:else}
  <Trouble {error} />
{/if}
