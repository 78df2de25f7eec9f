export const DISCARD = ``;
