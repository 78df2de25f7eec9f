import { PostgresApps } from '../../support/postgres-apps.js';
import { itFindsSuccessesAfterUpgrade } from '../../support/recurring/last-success.js';

const apps = new PostgresApps();

itFindsSuccessesAfterUpgrade(apps, () => apps.database.query('delete from ratchet.schedule_success'));
