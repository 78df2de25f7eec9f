/** Returns the text of llms.txt and of the pages that it lists, by their paths in the site. */
export function llmsFiles(address: string): Map<string, string>;
