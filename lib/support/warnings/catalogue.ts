/**
 * Lists every warning that Ratchet logs. `EngineLogger` reads the table, and `npm run docs:tables` writes it into
 * docs/warnings.md. That page shows an entry's doc comment, or else its first sentence, which must make sense alone.
 * Apps silence a warning by its code, so never rename a released code, and give the removal of one an upgrade step.
 * The text may change.
 */
import { CALL_WARNINGS } from './call-warnings.js';
import { HANDLER_WARNINGS } from './handler-warnings.js';
import { NOTICES } from './notices.js';
import { OPERATION_WARNINGS } from './operation-warnings.js';
import { SET_UP_WARNINGS } from './set-up-warnings.js';

export const WARNINGS = {
  ...SET_UP_WARNINGS,
  ...CALL_WARNINGS,
  ...HANDLER_WARNINGS,
  ...OPERATION_WARNINGS,
  ...NOTICES,
};

/**
 * The code at the end of a warning, for the module option `silenceWarnings`. Later releases add codes.
 *
 * @see docs/warnings.md
 */
export type RatchetWarningCode = keyof typeof WARNINGS;
