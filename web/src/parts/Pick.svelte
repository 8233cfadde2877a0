<script lang="ts">
  import { WrongFile } from '../core/errors'
  import Progress from './Progress.svelte'
  import { Task } from './task.svelte'

  const { label, take, bytesMax = 2 ** 20 }: { label: string; take: (file: File) => unknown; bytesMax?: number } = $props()
  const task = new Task()

  const onchange = ({ currentTarget: input }: { currentTarget: HTMLInputElement }) => task.run(async () => {
    const file = input.files?.[0]
    input.value = ''
    if (file && file.size > bytesMax) throw new WrongFile('too long')
    if (file) await take(file)
  })
</script>

<label class="field">{label} <input type="file" {onchange} /></label>
<Progress {task} />
