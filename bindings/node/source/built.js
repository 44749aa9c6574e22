// An install from source loads `dist` through the files in this folder, which exist before a build.
// They name their exports, or `import { connect }` would fail before this check could explain why.

try {
  require.resolve('../dist/index.js')
} catch {
  throw new Error(
    'leasehold is not built, because the package manager skipped its `prepare` script. Allow that ' +
      'script and install leasehold again, or install a prebuilt tarball: see docs/node.md.',
  )
}
