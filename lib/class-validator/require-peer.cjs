/**
 * Loads an optional peer dependency for peers.ts. This file is CommonJS and spells out each package name, because only
 * such a `require` is both synchronous and visible to bundlers. A bundle must use its own copy of class-transformer.
 * Another copy would not know the app's `@Type` decorators, and would silently ignore them.
 */
exports.requirePeer = (name) =>
  name === 'class-validator' ? require('class-validator') : require('class-transformer');
