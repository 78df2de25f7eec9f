/**
 * CommonJS, and each name spelled out: only such a `require` is both synchronous and followed by bundlers. A bundle must use the
 * class-transformer within it: another copy knows nothing of the app's `@Type`, and would leave it out in silence.
 */
exports.requirePeer = (name) =>
  name === 'class-validator' ? require('class-validator') : require('class-transformer');
