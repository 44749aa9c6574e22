require('./built.js')
exports.Stale = exports.claim = exports.createTable = undefined
module.exports = require('../dist/fence.js')
