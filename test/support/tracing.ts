/** Sets up OpenTelemetry's tracing as an app does. Scripts that Node runs directly also import this file. */
import { context, propagation, trace } from '@opentelemetry/api';
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks';
import { CompositePropagator, W3CBaggagePropagator, W3CTraceContextPropagator } from '@opentelemetry/core';
import { TracerProvider } from '@opentelemetry/sdk-trace';

/** Registers a global provider of tracers, with a context manager and the W3C propagators. */
export function registerTracing(options: ConstructorParameters<typeof TracerProvider>[0]): TracerProvider {
  const provider = new TracerProvider(options);
  const propagators = [new W3CTraceContextPropagator(), new W3CBaggagePropagator()];
  trace.setGlobalTracerProvider(provider);
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
  propagation.setGlobalPropagator(new CompositePropagator({ propagators }));
  return provider;
}
