/** The packed module where nestjs-cls is installed, but not its transactional plugin. */
const Module = require('node:module');

const resolve = Module._resolveFilename;
Module._resolveFilename = function (name, ...rest) {
  return resolve.call(this, name === '@nestjs-cls/transactional' ? './not-installed' : name, ...rest);
};

const { fromCls } = require('nestjs-ratchet/cls');

try {
  fromCls({ transactionHost: 'billing' }).transaction();
} catch ({ code }) {
  console.log(Object.keys(fromCls()).join(), code);
}
