module.exports = require("node:path").basename(module.parent.filename);
