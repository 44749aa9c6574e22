require('./built.js')
exports.Busy = exports.Client = exports.Election = exports.Guard = undefined
exports.Invalid = exports.Job = exports.LeaseholdError = exports.Lock = undefined
exports.Lost = exports.Unavailable = exports.connect = exports.setLogger = undefined
module.exports = require('../dist/index.js')
