/** Declares the types of has-plugin.cjs. */
export function hasPlugin(): boolean;
