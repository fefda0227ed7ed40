module.exports = { loads: 0, directory: require("node:path").basename(__dirname) };
