require('./built.js')
exports.memoryStore = undefined
module.exports = require('../dist/testing.js')
