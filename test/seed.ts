/** Gives fast-check a committed seed, so that two runs of a commit try the same inputs. The workers load this file, and so does Mocha through package.json. */
import * as fc from 'fast-check';

fc.configureGlobal({ seed: Number(process.env.SHOAL_SEED ?? 1) });
