export const ROWS: Record<string, { readonly covers?: readonly string[] }>;
