/** Vite's development server in front of a running portal or staff console. serve.py starts it. */

import { readFileSync } from 'node:fs'
import { type ClientRequest, type IncomingMessage } from 'node:http'
import { fileURLToPath } from 'node:url'
import { type Plugin, type ProxyOptions } from 'vite'
import { writeModules } from './i18n.ts'

const CATALOGUE = fileURLToPath(new URL('../p2pledger/health/i18n/', import.meta.url))
/** Every path that Vite does not serve itself, so that a new route of the server needs no entry here. */
const SERVER_PATHS = '^/(?!$|\\?|@|src/|node_modules/|pdf/|index\\.html|icon\\.svg|app\\.webmanifest)'

/** The server refuses calls from other origins. Only our own pages pass for its pages: other sites stay refused. */
function proxyTo(target: string): ProxyOptions {
  function adoptOrigin(forwarded: ClientRequest, { headers }: IncomingMessage): void {
    if (headers.origin === `http://${headers.host}`) forwarded.setHeader('origin', target)
  }
  return {
    target,
    ws: true,
    changeOrigin: true,
    configure: (proxy) => void proxy.on('proxyReq', adoptOrigin).on('proxyReqWs', adoptOrigin),
  }
}

/** `copied` maps the paths of the files that a build copies out of npm packages to their sources. */
export function devServer(copied: Record<string, string>): Plugin {
  const address = process.env.PORTAL_ADDRESS
  return {
    name: 'dev-server',
    apply: 'serve',
    config() {
      if (!address) return {} // Vitest also starts a server.
      const { origin, hostname } = new URL(address)
      // Cookies belong to a host name, whatever the port. Under the same name, a sign-in at the console holds here too.
      const host = hostname === '127.0.0.1' ? hostname : 'localhost'
      return { server: { host, proxy: { [SERVER_PATHS]: proxyTo(origin) } } }
    },
    configureServer({ watcher, middlewares, config }) {
      watcher.add(CATALOGUE).on('change', (path) => {
        try {
          if (path.startsWith(CATALOGUE) && path.endsWith('.json')) writeModules()
        } catch (error) {
          config.logger.error(`${error}`) // The catalogue is often incomplete while somebody edits it.
        }
      })
      for (const [path, source] of Object.entries(copied))
        middlewares.use(`/${path}`, (_, response) => {
          response.setHeader('content-type', path.endsWith('.js') ? 'text/javascript' : 'application/octet-stream')
          response.end(readFileSync(source))
        })
    },
  }
}
