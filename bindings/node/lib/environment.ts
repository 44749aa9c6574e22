// Shows `process.env` to the addon, which refuses changes that the store cannot see.

import { dispatcher } from './dispatcher'
import { translated } from './errors'
import type * as native from './native'

/** @internal */
export function environment(): string {
  const variables = Object.entries(process.env).filter(([, value]) => value !== undefined)
  return variables.map(([name, value]) => `${name}=${value}`).join('\0')
}

/** The clients that will not read the environment again. */
const connected = new WeakSet<native.Client>()

/** @internal Returns `client`, or a test's substitute, for a call to the store. */
export function ready(client: native.Client): native.Client {
  const substitute = dispatcher.testStores.at(-1)
  if (substitute) return substitute
  if (connected.has(client)) return client
  if (client.willConnect()) translated(() => client.checkEnvironment(environment()))
  else connected.add(client)
  return client
}
