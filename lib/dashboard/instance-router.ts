/**
 * Passes each dashboard request to the handler of the instance that its parameter `instance` names, and answers the
 * route `instances` for all of them. `RatchetDashboardModule` and `serveDashboard` use it. All data is read through
 * the handlers, so the guard and the hiding of values apply to each instance.
 */
import { ratchetError } from '../errors/catalogue.js';
import { showValue } from '../errors/wording.js';
import { DEFAULT_INSTANCE, instanceField } from '../jobs/rules/instance-route.js';
import { type RatchetInstance, RatchetInstances } from '../nest/instances/ratchet-instances.js';
import { withInstanceLoggers } from '../support/logging/line-logger.js';
import { realTime, within } from '../support/timing/clock.js';
import type { InstanceSummary, Providers, ReadAnswers } from './api.js';
import type { Gate } from './guard.js';
import { DashboardHandler, FailureLog } from './handler.js';
import { type Call, Refusal, refuseOtherOrigins, type Reply, reply } from './http.js';

/** The overview shows an instance as silent if its database has not replied within this time. */
const SILENT_AFTER_MS = 3_000;

/** The providers of one instance. The command line has a separate app for each instance. */
export type NamedProviders = Pick<RatchetInstance, 'name' | 'get'>;

export class InstanceRouter {
  readonly #failures = new FailureLog();
  readonly #handlers = new Map<string, DashboardHandler>();
  /** The only handler of an app with one unnamed instance. Such an app needs no parameter `instance`. */
  readonly #only: DashboardHandler | undefined;

  /** @throws `DASHBOARD_WITHOUT_ENGINE` if the app does not import `RatchetModule`. */
  constructor(
    source: Providers | readonly NamedProviders[],
    private readonly gate: Gate,
  ) {
    const instances = 'get' in source ? instancesOf(source) : source;
    if ('get' in source && instances.every(({ name }) => name === DEFAULT_INSTANCE)) {
      this.#only = new DashboardHandler(source, gate);
      this.#handlers.set(DEFAULT_INSTANCE, this.#only);
      return;
    }
    for (const instance of instances) {
      const own: Gate = (call, question, isIgnored) =>
        gate(call, { ...question, instance: instance.name }, isIgnored);
      const get = ((token: symbol) => instance.get(token)) as Providers['get'];
      const create = () => new DashboardHandler({ get }, own);
      this.#handlers.set(instance.name, withInstanceLoggers(instanceField(instance.name).instance, create));
    }
  }

  /** Returns the reply to a request. Never rejects: errors become replies. */
  async answer(call: Call): Promise<Reply> {
    const [, path = '', search] = /^([^?]*)(.*)$/s.exec(call.url) ?? [];
    const query = new URLSearchParams(search);
    // During a deploy, a page can name an instance that this process lacks. Its action must not reach the default instance.
    if (this.#only && !query.has('instance')) return await this.#only.answer(call);
    const route = /^\/+api\/(.*?)\/?$/.exec(path)?.[1];
    try {
      return await this.#route(call, path, route, query);
    } catch (error) {
      const { status, message, headers } = error instanceof Refusal ? error : this.#failures.refusalOf(error);
      return route === undefined
        ? reply(status, 'text/plain', message, headers)
        : reply(status, 'application/json', JSON.stringify({ error: message }), headers);
    }
  }

  async #route(call: Call, path: string, route: string | undefined, query: URLSearchParams): Promise<Reply> {
    if (route !== undefined) refuseOtherOrigins(call.raw.headers);
    const named = query.getAll('instance');
    query.delete('instance');
    if (route === 'instances' && call.raw.method === 'GET') {
      const names = await this.#readable(call);
      return json(await Promise.all(names.map((name) => this.#summarize(call, name, query.get('id')))));
    }
    if (route === undefined && named.length === 0) {
      const names = await this.#readable(call);
      const location = `?instance=${encodeURIComponent(names[0] ?? '')}`;
      if (!names.includes(DEFAULT_INSTANCE)) return reply(302, 'text/plain', '', { location });
    }
    const name = named.length === 0 ? DEFAULT_INSTANCE : named.join();
    const handler = this.#handlers.get(name);
    if (!handler) {
      const known = (await this.#readable(call)).join(', ');
      const given = named.length === 0 ? 'missing' : showValue(name);
      throw new Refusal(400, `The parameter instance must be one of ${known}, but it is ${given}.`);
    }
    const answer = await handler.answer({
      ...call,
      url: query.size > 0 ? `${path}?${query.toString()}` : path,
    });
    if (route !== 'session' || answer.status !== 200) return answer;
    return json({ ...(JSON.parse(String(answer.body)) as object), instances: await this.#readable(call) });
  }

  /** Returns the instances that the user may read. Throws the guard's refusal if there is none. */
  async #readable(call: Call): Promise<string[]> {
    const names = [...this.#handlers.keys()];
    const verdicts = await Promise.allSettled(
      names.map(
        async (instance) => await this.gate(call, { access: 'read', ...(!this.#only && { instance }) }),
      ),
    );
    const allowed = names.filter((_, index) => verdicts[index]?.status === 'fulfilled');
    if (allowed.length === 0) throw (verdicts[0] as PromiseRejectedResult).reason;
    return allowed;
  }

  async #summarize(call: Call, name: string, id: string | null): Promise<InstanceSummary> {
    const read = async <Route extends keyof ReadAnswers>(
      route: Route,
      search = '',
    ): Promise<ReadAnswers[Route]> => {
      const handler = this.#handlers.get(name) as DashboardHandler;
      const { status, body } = await handler.answer({ ...call, url: `/api/${route}${search}` });
      const parsed: unknown = JSON.parse(String(body));
      if (status !== 200) throw new Refusal(status, (parsed as { error: string }).error);
      return parsed as ReadAnswers[Route];
    };
    const figures = async (): Promise<Partial<InstanceSummary>> => {
      if (id !== null) {
        const { job, explanation } = await read('job', `?id=${encodeURIComponent(id)}`);
        return { hasJob: Boolean(job) || explanation.reason === 'spooled' };
      }
      const [{ backlog }, findings] = await Promise.all([read('lanes'), read('findings')]);
      const sum = (field: 'due' | 'waiting' | 'delayed') =>
        backlog.reduce((total, row) => total + row[field], 0);
      return { due: sum('due'), waiting: sum('waiting'), delayed: sum('delayed'), findings };
    };
    const reading = figures();
    if (!(await within(realTime, SILENT_AFTER_MS, reading))) return { name, status: 'silent' };
    try {
      return { name, status: 'up', ...(await reading) };
    } catch (error) {
      // A bad parameter says nothing about the instance.
      if (!(error instanceof Refusal) || error.status < 500) throw error;
      return { name, status: 'down', error: error.message };
    }
  }
}

function instancesOf(providers: Providers): readonly RatchetInstance[] {
  try {
    return providers.get(RatchetInstances, { strict: false }).list();
  } catch (cause) {
    throw ratchetError('DASHBOARD_WITHOUT_ENGINE', cause);
  }
}

function json(answer: unknown): Reply {
  return reply(200, 'application/json', JSON.stringify(answer));
}
