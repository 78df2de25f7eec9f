import { resolveOptions } from '../../lib/nest/resolve-options.js';
import { type DatabaseChoice, readDatabase } from '../../lib/stores/postgres/database-choice.js';
import { OptionSection } from '../../lib/support/input/option-section.js';

/** Checks module options as a boot does, and returns the way to PostgreSQL that they choose. */
export function databaseOf(options: object): DatabaseChoice {
  resolveOptions(options as never);
  return OptionSection.collect({ ...options }, readDatabase);
}
