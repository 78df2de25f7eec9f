/** Loads one system, opens it and closes it again. The rows about the start of a process run this file. */
const settings = JSON.parse(process.argv[2]);
const { open } = await import(`./apps/${settings.system}.mjs`);
const { appFor, close } = await open(settings);
await appFor(`started-${process.pid}`);
await close();
process.exit(); // Agenda leaves a timer behind.
