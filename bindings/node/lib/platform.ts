/** @internal For example `linux-x64` or `linux-x64-musl`. */
export const platform = `${process.platform}-${process.arch}${isMusl() ? '-musl' : ''}`

/** Whether this process uses musl, as on Alpine, instead of glibc. */
function isMusl(): boolean {
  if (process.platform !== 'linux') return false
  try {
    const fs = process.getBuiltinModule('node:fs')
    return /\/ld-musl-|-linux-musl\/libc\.so/.test(fs.readFileSync('/proc/self/maps', 'latin1'))
  } catch {
    // The report takes much longer, but needs no access to /proc.
    const report = process.report?.getReport() as { sharedObjects?: string[] } | undefined
    return report?.sharedObjects?.some((it) => it.includes('/ld-musl-')) ?? false
  }
}
