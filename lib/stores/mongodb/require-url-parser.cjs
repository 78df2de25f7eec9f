/**
 * Loads the driver's URL parser when url.ts first needs it. The command line imports this store for every database, and
 * must not load MongoDB's packages for PostgreSQL. Only `require` is both synchronous and visible to bundlers.
 */
exports.requireUrlParser = () => require('mongodb-connection-string-url');
