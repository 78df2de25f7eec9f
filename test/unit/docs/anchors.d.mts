/** Returns the page without its code blocks. */
export function proseOf(markdown: string): string;

/** Returns the anchors that GitHub makes of the page's headings, and those that the page sets with `<a id="…">`. */
export function anchorsOf(markdown: string): string[];
