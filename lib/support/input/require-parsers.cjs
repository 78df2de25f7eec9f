/**
 * Loads a parser when the main entry first needs it. An app without cron schedules never loads cron-parser, and an app
 * on MongoDB never loads the parser of `pg`. This file is CommonJS, because only `require` is both synchronous and
 * visible to bundlers.
 */
let cronParser;

exports.requireCronParser = () => (cronParser ??= require('cron-parser'));
exports.requirePostgresUrlParser = () => require('pg-connection-string');
