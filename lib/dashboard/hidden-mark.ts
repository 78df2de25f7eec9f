/**
 * The string that replaces a value which the user may not see.
 * The page bundles this file for the browser, so it must import nothing.
 */
export const HIDDEN = '[hidden]';
