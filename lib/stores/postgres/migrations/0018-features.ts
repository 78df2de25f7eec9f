export const FEATURES = ``;
