/** The entry point of `npm run sample:assistant`. docs/agents.md lists its environment variables. */
import 'reflect-metadata';
import { NestFactory } from '@nestjs/core';
import type { NestExpressApplication } from '@nestjs/platform-express';
import { AssistantModule } from './assistant.module.js';
import type { ModelOptions } from './model.js';
import { startStandInModel } from './stand-in-model.js';

async function chooseModel(): Promise<ModelOptions> {
  const { OPENAI_BASE_URL: baseURL, OPENAI_MODEL: model, OPENAI_API_KEY: apiKey } = process.env;
  if (!baseURL) return (await startStandInModel()).options;
  if (model) return { baseURL, model, apiKey: apiKey || 'none' };
  console.error('With OPENAI_BASE_URL, set OPENAI_MODEL to the name of a model that this server has.');
  process.exit(2);
}

const model = await chooseModel();
const module = AssistantModule.forRoot(process.env['DATABASE_URL'], model);

// Open streams would keep the HTTP server from closing. Their browsers reconnect to another replica.
const app = await NestFactory.create<NestExpressApplication>(module, { forceCloseConnections: true });
app.useStaticAssets('sample/assistant/page').enableShutdownHooks();
await app.listen(process.env['PORT'] || 3000, '127.0.0.1');
console.log(`Open ${await app.getUrl()} to chat with the model "${model.model}".`);
