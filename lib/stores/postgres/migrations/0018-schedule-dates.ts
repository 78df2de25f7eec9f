export const SCHEDULE_DATES = ``;
