/** Helpers that operate the dashboard's dialogs like a user. */
import type { Locator, Page } from 'playwright-core';
import { checkView } from './browser.ts';

export function pressIn(where: Page | Locator, name: string): Promise<void> {
  return where.getByRole('button', { name, exact: true }).click();
}

export function pressInRow(page: Page, row: string, name: string): Promise<void> {
  const has = page.getByRole('cell', { name: row, exact: true });
  return pressIn(page.getByRole('row').filter({ has }), name);
}

export function dialogSays(page: Page, text: string | RegExp): Promise<void> {
  return page.getByRole('dialog').getByText(text).first().waitFor();
}

/** Confirms the open dialog, after checking that it shows the command line `line`. */
export async function confirmAs(page: Page, verb: string, line: string | RegExp): Promise<void> {
  const dialog = page.getByRole('dialog');
  await dialog.getByText(line, { exact: true }).waitFor();
  await pressIn(dialog, verb);
  await dialog.waitFor({ state: 'detached' });
}

/** Runs checkView at phone size in dark mode, and then at laptop size. */
export async function checkBothSizes(page: Page, name: string): Promise<void> {
  for (const [suffix, width, colorScheme] of [
    ['-phone', 390, 'dark'],
    ['', 1366, 'light'],
  ] as const) {
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme });
    await checkView(page, name + suffix);
  }
}
