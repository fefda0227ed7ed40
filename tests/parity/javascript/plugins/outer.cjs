// lodash and pkginfo use `module` through a variable, which the bundler does not follow.
const own = module;
const { basename } = require("node:path");

module.exports = [
  [basename(own.filename), basename(own.path), own.id === own.filename],
  [own.require("node:util").types.isTypedArray(Buffer.alloc(1)), own.require("./counter.cjs").directory],
  require("./inner.cjs"),
];
