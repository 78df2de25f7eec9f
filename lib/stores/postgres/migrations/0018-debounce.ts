export const DEBOUNCE = ``;
