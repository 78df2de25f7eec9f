/**
 * Declares the module that `tools/build-page.mjs` generates from the `page` folder. `page.ts` imports it. The page is a
 * module instead of an HTML file, so that an app's bundler includes it.
 */

/** The complete HTML document, with its script and styles inlined. */
export const html: string;
/** The hash (`sha256-…`) by which the Content-Security-Policy allows the inline script. */
export const scriptHash: string;
/** The hash (`sha256-…`) by which the Content-Security-Policy allows the inline styles. */
export const styleHash: string;
