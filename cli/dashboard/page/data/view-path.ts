/** Reads the current view from the URL's fragment, such as `#/services/web/logs`. */
import { signal } from '@preact/signals';

export const viewPath = signal(readViewPath());
addEventListener('hashchange', () => {
  viewPath.value = readViewPath();
});

export function href(...parts: string[]): string {
  return `#/${parts.map(encodeURIComponent).join('/')}`;
}

function readViewPath(): string[] {
  try {
    return location.hash.slice(2).split('/').map(decodeURIComponent);
  } catch {
    return [];
  }
}
