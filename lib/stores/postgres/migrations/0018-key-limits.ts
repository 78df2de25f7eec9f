export const KEY_LIMITS = ``;
