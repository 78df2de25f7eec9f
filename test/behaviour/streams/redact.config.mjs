export const redact = (value) => value;
