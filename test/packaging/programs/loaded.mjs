/** Prints the URL of each file that Node loads for the last argument, after it has loaded the other arguments. */
import { Session } from 'node:inspector';

const names = process.argv.slice(2);
for (const name of names.slice(0, -1)) await import(name);

const session = new Session();
session.connect();
// The debugger reports the earlier scripts during this call, so the listener does not get them.
session.post('Debugger.enable');
const files = new Set();
session.on('Debugger.scriptParsed', ({ params }) => params.url.startsWith('file:') && files.add(params.url));
await import(names.at(-1));
session.disconnect();
console.log([...files].join('\n'));
