/**
 * Which of the process's flags the heartbeat's thread gets. Node would run every preload in it a second time (an agent, a metrics
 * server on the same port), and refuses to start a thread that is given a flag of the whole process. So it gets only what it needs
 * to find `pg` and the database as the main thread does.
 */

const PRELOAD = /^(-r|--require|--import|--loader|--experimental-loader)$/;
/** Without these, nothing can be imported under Yarn's Plug'n'Play. */
const OF_YARN = /(^|[/\\])\.pnp\.[^/\\]+$/;
const SWITCH =
  /^--(preserve-symlinks|tls-(min|max)-v1\.\d|no-(network-family-autoselection|warnings|deprecation))$/;

/** As options of a `Worker`. */
export function threadFlags(): { execArgv: string[]; env: NodeJS.ProcessEnv } {
  const words = [...wordsOf(process.env['NODE_OPTIONS'] ?? ''), ...process.execArgv];
  const execArgv = words.flatMap((word, index) => {
    const [name = '', value = words[index + 1] ?? ''] = word.split(/=(.*)/);
    const flag = name.replaceAll('_', '-');
    if (SWITCH.test(flag)) return [flag];
    return flag === '--dns-result-order' || (PRELOAD.test(flag) && OF_YARN.test(value)) ? [flag, value] : [];
  });
  return { execArgv, env: { ...process.env, NODE_OPTIONS: '' } };
}

/** As Node reads them: spaces separate, but not within double quotes, where a backslash escapes. */
function wordsOf(options: string): string[] {
  const unquote = (quoted: string): string => quoted.slice(1, -1).replace(/\\(.)/g, '$1');
  const words = options.match(/(?:[^\s"]|"(?:\\.|[^"\\])*")+/g) ?? [];
  return words.map((word) => word.replace(/"(?:\\.|[^"\\])*"/g, unquote));
}
