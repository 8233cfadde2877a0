<script lang="ts">
  import { shown } from '../../words'

  const { ms, nowMs }: { ms: number; nowMs: number } = $props()
</script>

<p class:late={ms <= nowMs}>{ms <= nowMs ? 'Overdue since' : 'Due'} {shown.moment(ms)}</p>
