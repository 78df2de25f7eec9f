/**
 * Appends each warning to the file `RATCHET_TEST_WARNINGS_FILE`, whatever levels the app logs. A spec loads this with
 * `node --import` into a sample, whose forked processes then load it too.
 */
import { appendFileSync } from 'node:fs';
import { Logger } from '@nestjs/common';

Logger.prototype.warn = (line) => appendFileSync(process.env.RATCHET_TEST_WARNINGS_FILE, `${line}\n`);
