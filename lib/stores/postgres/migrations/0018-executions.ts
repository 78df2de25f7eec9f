export const EXECUTIONS = ``;
