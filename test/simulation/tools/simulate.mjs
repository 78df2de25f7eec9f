/** Runs seeds of the simulation: `npm run simulate -- --from 1000 --count 500`. */
import { pathToFileURL } from 'node:url';
import { buildSimulation } from './build.mjs';

await import(pathToFileURL(buildSimulation().command).href);
