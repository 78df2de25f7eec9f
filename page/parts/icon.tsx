/**
 * The page's line icons, drawn on a 20 × 20 grid. Icons are hidden from screen readers, so each needs a text or a label
 * next to it.
 */

const CIRCLE = 'M10 2.5a7.5 7.5 0 1 0 0 15 7.5 7.5 0 0 0 0-15';

const PATHS = {
  pulse: 'M2 10.5h3.5L8 4l4 12 2.5-5.5H18',
  list: 'M7.5 5H17M7.5 10H17M7.5 15H17M3 5h1M3 10h1M3 15h1',
  tray: 'M2.5 11 5 4h10l2.5 7v5h-15zM2.5 11H7l1 2h4l1-2h4.5',
  clock: `${CIRCLE}M10 6v4l2.5 2`,
  lanes: 'M3 6h14m-3-3 3 3-3 3M3 14h9m-3-3 3 3-3 3',
  gauge: 'M4.2 16a7.5 7.5 0 1 1 11.6 0M10 11.5l3-4',
  server: 'M3 3.5h14v5H3zM3 11.5h14v5H3zM6 6h.1M6 14h.1',
  person: 'M10 3a3 3 0 1 0 0 6 3 3 0 0 0 0-6M4 17c0-6.5 12-6.5 12 0',
  check: `${CIRCLE}M7 10.2l2 2 4-4.4`,
  warning: 'M10 3 2 16.5h16zM10 8.5v3M10 14v.1',
  critical: `${CIRCLE}M10 6.5v4M10 13.5v.1`,
  info: `${CIRCLE}M10 9.5v4M10 6.5v.1`,
  lock: 'M4.5 9h11v8h-11zM7 9V6a3 3 0 0 1 6 0v3',
  moon: 'M16.5 12A7 7 0 1 1 8 3.5a6.5 6.5 0 0 0 8.5 8.5',
  close: 'M6 6l8 8M14 6l-8 8',
};

export type IconName = keyof typeof PATHS;

export function Icon({ name }: { name: IconName }) {
  return (
    <svg class="icon" viewBox="0 0 20 20" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}
