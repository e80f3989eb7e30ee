/** DELETE /volumes/NAME: the engine removes the volume, and the cluster then forgets it. */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { EngineClient } from '../../../../proto/engine/engine-client.ts';
import { messageOf } from '../../../../proto/runtime/errors.ts';
import type { ApiHost } from '../../api-host.ts';
import { forgetEngineVolume } from './removal.ts';

/** The engine answers when it has deleted all files, which can take much longer than its other changes. */
const removalTimeoutMs = 24 * 60 * 60_000;

export async function removeEngineVolume(
  host: ApiHost,
  engine: EngineClient,
  name: string,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  const { status, json } = await engine.request({ method: 'DELETE', path: request.url! }, removalTimeoutMs);
  if (status !== 204) {
    response.writeHead(status, { 'Content-Type': 'application/json' }).end(JSON.stringify(json));
    return;
  }
  await forgetEngineVolume(host, name).catch((error) =>
    host.log.warn({ volume: name, error: messageOf(error) }, 'the record of a removed volume stays'),
  );
  response.writeHead(status).end();
}
