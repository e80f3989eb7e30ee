/**
 * Retries a command that reads an object, changes it and writes it back. Managers also write to objects (the progress of an update, for example), and
 * refuse a write that is based on an old version. Pure.
 */
import { isShoalError } from '../runtime/errors.ts';

const mostAttempts = 10;

/** Runs `readAndChange`, and repeats it when another writer changed the object in between. Makes at most ten attempts. */
export async function retryOnConflict<T>(readAndChange: () => Promise<T>): Promise<T> {
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await readAndChange();
    } catch (error) {
      if (attempt === mostAttempts || !isShoalError(error, 'out-of-sequence')) throw error;
    }
  }
}
