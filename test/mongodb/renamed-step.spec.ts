/** This file is not in `chaos/`, because it breaks no server. So it can share the run's server, and wait beside other files. */
import { describeRenamedStep } from '../chaos/renamed-step.js';

describeRenamedStep();
