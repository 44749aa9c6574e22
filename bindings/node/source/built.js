// An install from source loads `dist` through the files in this folder, which exist before a build.
// They name their exports, or `import { connect }` would fail before this check could explain why.

try {
  require.resolve('../dist/index.js')
} catch {
  const clone = require('node:path').resolve(__dirname, '../../..')
  // Only an install from a path has the sources.
  const remedy = require('node:fs').existsSync(`${clone}/Cargo.toml`)
    ? `Run \`npm run --prefix "${clone}" prepare\`, and install leasehold again.`
    : 'Allow that script as docs/install.md describes, and install leasehold again.'
  throw new Error(
    `leasehold is not built, because the package manager skipped its \`prepare\` script. ${remedy}`,
  )
}
