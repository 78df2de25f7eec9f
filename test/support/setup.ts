/** Runs before each spec file. */
import 'reflect-metadata';
import { ConsoleLogger, Logger } from '@nestjs/common';
import fc from 'fast-check';

// Nest stays loaded (jest/runtime.mjs), with the logger of the file before.
Object.assign(Logger, { logLevels: undefined, logBuffer: [] });
Logger.detachBuffer();
Logger.overrideLogger(new ConsoleLogger());

// Each run tries the same cases, unless it is asked for others.
fc.configureGlobal({ seed: Number(process.env['RATCHET_PROPERTY_SEED'] ?? 1) });
