/**
 * Moves the metrics route in front of the controllers of an Express app. page.ts calls this. Express tries routes in
 * the order in which they were added, and Nest adds controllers before it calls any lifecycle hook. Without the move, a
 * route such as `@Get(':slug')` would answer `/metrics`.
 * The route must stay behind all middleware, which may guard it, and behind any controller for exactly the same path.
 */
import 'reflect-metadata';

/** The parts of an Express router's layer that this file uses. */
interface Layer {
  readonly route?: {
    readonly path: unknown;
    readonly methods: Readonly<Record<string, boolean | undefined>>;
    readonly stack: readonly { readonly handle: object }[];
  };
  match(path: string): boolean;
}

/** An Express app. Express 4 keeps its router in `_router`, and throws if `router` is read. Express 5 uses `router`. */
interface Express {
  readonly _router?: { readonly stack: Layer[] };
  readonly router?: { readonly stack: Layer[] };
}

/**
 * The value of Nest's `PATH_METADATA`. Nest copies this metadata from a controller method to its route handler.
 * Middleware does not have it, so the key identifies the routes of controllers.
 */
const PATH_METADATA = 'path';

/**
 * Moves the route that was added last, so call this right after adding the metrics route. Returns false and moves
 * nothing if the app has its own route for the path.
 */
export function moveBeforeControllers(express: unknown, path: string): boolean {
  const { stack = [] } = (express as Express)._router ?? (express as Express).router ?? {};
  const controllers = stack.filter(({ route }) =>
    route?.stack.some(({ handle }) => Reflect.hasMetadata(PATH_METADATA, handle)),
  );
  if (controllers.some((layer) => isRouteFor(layer, path))) return false;
  const [first] = controllers;
  if (first && stack.at(-1)?.route?.path === path) stack.splice(stack.indexOf(first), 0, ...stack.splice(-1));
  return true;
}

/** True if the route handles GET and names the path literally, as `/metrics` and `/metrics{/:format}` do. */
function isRouteFor(layer: Layer, path: string): boolean {
  const { methods = {}, path: pattern } = layer.route ?? {};
  return (
    Boolean(methods['get'] ?? methods['_all']) &&
    String(pattern).toLowerCase().startsWith(path.toLowerCase()) &&
    layer.match(path)
  );
}
