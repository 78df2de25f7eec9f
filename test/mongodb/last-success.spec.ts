import { type Database } from '../../lib/stores/mongodb/database.js';
import { connectionOf, HandlerApps } from '../support/handler-app.js';
import { itFindsSuccessesAfterUpgrade } from '../support/recurring/last-success.js';

itFindsSuccessesAfterUpgrade(new HandlerApps(), (app) => {
  const { database } = connectionOf(app).schedules as unknown as { database: Database };
  return database.collection('schedule').updateMany({}, { $unset: { lastSucceeded: true, laterRuns: true } });
});
