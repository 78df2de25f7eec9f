/**
 * Loads cron-parser when cron-text.ts parses its first expression, so that an app without cron schedules never loads
 * that package. This file is CommonJS, because only `require` is both synchronous and visible to bundlers.
 */
let cronParser;

exports.requireCronParser = () => (cronParser ??= require('cron-parser'));
