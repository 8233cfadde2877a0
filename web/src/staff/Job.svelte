<!-- A form whose work asks the organisation's server, which says in its own words why it declines. -->
<script lang="ts">
  import { type Snippet } from 'svelte'
  import Form from '../parts/Form.svelte'
  import { Declined, SIGNED_OUT } from './server'
  import { told } from './words'

  const { action, work, tone, children }: { action: string; work: () => unknown; tone?: 'danger' | 'plain'; children?: Snippet } = $props()
  let declined = $state.raw<Declined>()

  async function tried() {
    declined = undefined
    try {
      await work()
    } catch (error) {
      if (!(error instanceof Declined)) throw error
      declined = error
    }
  }
</script>

<Form {action} {tone} work={tried} {children} />
{#if declined}
  <p class="note error" role="alert">
    {declined.message}
    {#if declined.status === SIGNED_OUT}<a href="./staff/sign-in">{told.session.signIn}</a>{/if}
  </p>
{/if}
