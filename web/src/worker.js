// Keeps the files of one build for when the server is away; it never sees an answer of the ledger. The build fills in FILES.
const CACHE = `pages ${FILES.join(' ')}`

self.addEventListener('install', (event) => {
  event.waitUntil(caches.open(CACHE).then((cache) => cache.addAll(FILES)).then(() => self.skipWaiting()))
})

self.addEventListener('activate', (event) => {
  const isOld = (name) => name.startsWith('pages ') && name !== CACHE
  event.waitUntil(caches.keys().then((names) => Promise.all(names.filter(isOld).map((name) => caches.delete(name)))).then(() => clients.claim()))
})

self.addEventListener('fetch', (event) => {
  const { request } = event
  const file = FILES.find((one) => new URL(one, location).pathname === new URL(request.url).pathname)
  if (!file) return
  const kept = () => caches.match(file, { cacheName: CACHE, ignoreVary: true })
  // Assets are named by their content. The page itself comes from the server while that answers, so that mends arrive.
  if (file.startsWith('assets/')) event.respondWith(kept().then((found) => found ?? fetch(request)))
  else event.respondWith(fetch(request).then(async (answer) => (answer.status >= 500 && (await kept())) || answer, kept))
})
