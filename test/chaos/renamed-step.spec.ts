import { describeRenamedStep } from './renamed-step.js';

describeRenamedStep();
