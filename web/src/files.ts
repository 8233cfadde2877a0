/** Hands something to the browser as a file. */

import { type Bytes, concat } from './core/bytes'

export function saveAs(name: string, content: string | Bytes): void {
  const link = document.createElement('a')
  link.href = URL.createObjectURL(new Blob([typeof content === 'string' ? content : concat(content)], { type: 'application/octet-stream' }))
  link.download = name
  link.click()
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000) // some browsers ask first
}
