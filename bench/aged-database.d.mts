export function fillAgedDatabase(
  url: string,
  sizes?: Partial<Record<'finished' | 'keys' | 'live' | 'dead' | 'days', number>>,
): Promise<void>;
