/** What `tools/build-page.mjs` makes of the folder `page`. A module and not a file to read, so that it survives an app's bundler. */

/** The whole page, with its script and styles inside. */
export const html: string;
/** What the Content-Security-Policy allows to run and to apply: `sha256-…`. */
export const scriptHash: string;
export const styleHash: string;
