/** Holds the light or dark theme. The page follows the system setting until the user switches to the other theme. */
import { Shared } from './shared.js';

const KEY = 'ratchet-theme';
const prefersDark = matchMedia('(prefers-color-scheme: dark)');
const systemTheme = (): string => (prefersDark.matches ? 'dark' : 'light');

export const theme = new Shared('');

export function switchTheme(): void {
  const other = theme.value === 'dark' ? 'light' : 'dark';
  if (other === systemTheme()) storage()?.removeItem(KEY);
  else storage()?.setItem(KEY, other);
  apply(other);
}

function apply(name = storage()?.getItem(KEY) ?? systemTheme()): void {
  document.documentElement.dataset['theme'] = name;
  theme.set(name);
}

/** Returns `localStorage`, or `undefined` if the browser blocks site data, in which case accessing it throws. */
function storage(): Storage | undefined {
  try {
    return localStorage;
  } catch {
    return undefined;
  }
}

prefersDark.addEventListener('change', () => apply());
apply();
