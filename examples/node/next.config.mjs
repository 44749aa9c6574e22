export default {
  output: 'standalone',
  serverExternalPackages: ['leasehold'],
}
