/**
 * Forward authentication in HAProxy. Pure. In: backends. Out: the rules and the Lua that ask a service about each request of a route.
 *
 * Lua sends the question to a frontend of its own, so that HAProxy balances, reuses and drains the connections to that service as for any route.
 */
import { authLimits, authTimeoutSeconds } from '../../proto/routes/auth.ts';
import { files, type HostSettings } from './haproxy-files.ts';
import { waitingRules } from './haproxy-frontend.ts';
import type { AuthQuestion } from './route-table.ts';

/** How the headers begin in which Authelia, Tinyauth, oauth2-proxy, authentik and others describe the user. */
const userHeaders = [
  'remote-',
  'x-auth-request-',
  'x-authentik-',
  'x-forwarded-(user|email|groups|preferred-username)',
].join('|');
/** The first of these that an answer has becomes Remote-User. */
const nameHeaders = ['x-auth-request-user', 'x-authentik-username', 'x-forwarded-user'];

const backendHeader = 'shoal-backend';
/** Tells the service's answers from HAProxy's own errors. */
const answeredHeader = 'shoal-answered';
const framingHeaders = ['content-length', 'transfer-encoding', 'connection', 'keep-alive', 'upgrade'];
/** The question has no body, needs a plain answer, and describes the request only in the node's own words. */
const withheldHeaders = [
  ...framingHeaders,
  ...['expect', 'te', 'trailer', 'accept-encoding', 'range'],
  ...['match', 'none-match', 'modified-since', 'unmodified-since'].map((name) => `if-${name}`),
  ...['host', 'forwarded', 'x-original-method', backendHeader],
  ...['method', 'proto', 'host', 'uri', 'for'].map((name) => `x-forwarded-${name}`),
];

/** Some servers read an underscore or a dot as a hyphen. */
export const forgedUserRule = `http-request del-header '^(${userHeaders.replaceAll('-', '[^a-z0-9]')})' -m reg`;

/**
 * HAProxy goes on after an error in Lua, so the request counts as refused until the script says otherwise. A Lua service sends the refusal. After a
 * `return` to a client that has left meanwhile, HAProxy 2.6 would keep the connection for an hour if the route compresses.
 */
export function questionRules({ backend, host, path }: AuthQuestion): string[] {
  return [
    'acl is_refused var(txn.reason) -m beg auth',
    'http-request set-var(txn.reason) str(auth)',
    `http-request lua.auth ${backend} ${host} '${path}'`,
    'http-request del-header expect if is_refused',
    'http-request use-service lua.refuse if is_refused',
    'http-response return status 503 default-errorfiles if is_refused !{ var(txn.reason) -m str auth-refused }',
  ];
}

/**
 * These rules end the routes' frontend, because HAProxy would take minutes to load them for thousands of routes. Its own responses get the cookies too,
 * because the old ones may be invalid now. A shared cache must not store them.
 */
export const cookieRules = [
  '  http-after-response allow unless { var(txn.cookie1) -m found }',
  '  http-after-response add-header Cache-Control private',
  ...Array.from({ length: authLimits.cookies }, (_, at) => `var(txn.cookie${at + 1})`).map(
    (cookie) => `  http-after-response add-header Set-Cookie %[${cookie}] if { ${cookie} -m found }`,
  ),
];

/** A replaced worker has old servers, so it closes the connection, and the script asks the new worker. */
export function authSections(host: HostSettings): string {
  const isPassed = '{ status 200:299 }';
  const naming = nameHeaders.map(
    (name) =>
      `  http-response set-header remote-user %[res.fhdr(${name})] if ${isPassed} { res.fhdr(${name}) -m found } !{ res.fhdr(remote-user) -m found }`,
  );
  return `frontend auth
  mode http
  timeout client ${authTimeoutSeconds}s
  bind ${host.folder}/${files.chroot}/auth.sock uid ${host.user.uid} mode 600
  http-request set-var(txn.backend) req.fhdr(${backendHeader})
  http-request del-header ${backendHeader}
${host.hasLua ? waitingRules(host) : ''}
  http-request reject if { stopping }
  http-response del-header '^(?!${[userHeaders, 'set-cookie$', ...framingHeaders].join('|')})' -m reg if ${isPassed}
${naming.join('\n')}
  http-response set-header ${answeredHeader} 1
  use_backend %[var(txn.backend)]

defaults questions
  mode http
  balance roundrobin
  timeout connect 2s
  timeout server ${authTimeoutSeconds}s
  retries 3
  retry-on conn-failure empty-response
  option redispatch 1
  http-reuse always
`;
}

const luaSet = (names: readonly string[], value: string) =>
  `{${names.map((name) => `['${name}'] = ${value}`).join(', ')}}`;

/** Longer than the longest `route.wait`. The frontend has the real timeouts. */
const socketSeconds = 660;
/** A kept connection may be closed, and so may the next one if reloads follow each other. */
const attempts = 3;
/** Kept connections would keep a replaced worker from exiting. */
const closeIdleSeconds = 3;

/** Each thread runs its own copy. The values of `txn.reason` are explained in request-log.ts. */
export const authScript = String.raw`local withheld = ${luaSet(withheldHeaders, "''")}
local framing = ${luaSet([...framingHeaders, answeredHeader], 'true')}
local failures = {[503] = 'auth-down', [504] = 'auth-slow'}
local idle = {}

core.register_task(function()
  while true do
    core.sleep(${closeIdleSeconds})
    while #idle > 0 do table.remove(idle):close() end
  end
end)

local function questionOf(txn, backend, host, path)
  local headers = txn.sf:req_hdrs():gsub('([^:\r\n]+):[^\n]*\n', withheld)
  return 'GET ' .. path .. ' HTTP/1.1\r\nhost: ' .. host .. '\r\n${backendHeader}: ' .. backend
    .. '\r\nx-forwarded-method: ' .. txn.sf:method()
    .. '\r\nx-forwarded-proto: ' .. (txn:get_var('txn.https') and 'https' or 'http')
    .. '\r\nx-forwarded-host: ' .. txn:get_var('txn.host') .. (txn.sf:req_fhdr('host'):match(':%d+$') or '')
    .. '\r\nx-forwarded-uri: ' .. txn.sf:pathq()
    .. '\r\nx-forwarded-for: ' .. txn:get_var('txn.client') .. '\r\n' .. headers
end

local function readHead(socket)
  local status = tonumber((socket:receive('*l') or ''):match('^HTTP/1%.%d (%d%d%d)'))
  local answer = {status = status, headers = {}, framing = {}}
  while status do
    local line = socket:receive('*l')
    if line == '' then return status < 200 and readHead(socket) or answer end
    local name, value = (line or ''):match('^([^:]+): ?(.*)')
    if not name then return nil end
    if framing[name] then answer.framing[name] = value else table.insert(answer.headers, {name, value}) end
  end
end

-- Returns the body up to the limit, and whether that was all of it.
local function readBody(socket, answer)
  local body = ''
  local function add(length)
    local wanted = math.min(length, ${authLimits.bodyBytes} - #body)
    local part = wanted > 0 and socket:receive(wanted) or ''
    body = body .. part
    return #part == length
  end
  if answer.status == 204 or answer.status == 304 then return body, true end
  if not answer.framing['transfer-encoding'] then
    local isWhole = add(tonumber(answer.framing['content-length']) or math.maxinteger)
    return body, isWhole
  end
  while true do
    local length = tonumber(socket:receive('*l') or '', 16)
    local isWhole = length and add(length) and socket:receive('*l') == ''
    if length == 0 or not isWhole then return body, isWhole end
  end
end

local function connect()
  local socket = core.tcp()
  socket:settimeout(${socketSeconds})
  return socket:connect('unix@/auth.sock') and socket
end

local function ask(question)
  for attempt = 1, ${attempts} do
    local socket = attempt == 1 and table.remove(idle) or connect()
    if not socket then return nil end
    socket:send(question)
    local answer, isWhole = readHead(socket), false
    if answer then answer.body, isWhole = readBody(socket, answer) end
    if isWhole and answer.framing.connection ~= 'close' then table.insert(idle, socket) else socket:close() end
    if answer then return answer end
  end
end

local function admit(txn, answer)
  local cookies, bytes = 0, 0
  for _, header in ipairs(answer.headers) do
    local name, value = header[1], header[2]
    bytes = bytes + #name + #value
    if name == 'set-cookie' then
      cookies = cookies + 1
      txn:set_var('txn.cookie' .. cookies, value)
    else
      txn.http:req_add_header(name, value)
      if name == 'remote-user' then txn:set_var('txn.user', value) end
    end
    if cookies > ${authLimits.cookies} or bytes > ${authLimits.headerBytes} then return txn:set_var('txn.reason', 'auth-invalid') end
  end
  txn:unset_var('txn.reason')
end

core.register_action('auth', {'http-req'}, function(txn, backend, host, path)
  local answer = ask(questionOf(txn, backend, host, path))
  if not answer or not answer.framing['${answeredHeader}'] then
    txn:set_var('txn.reason', answer and failures[answer.status] or 'auth-invalid')
  elseif answer.status // 100 == 2 then
    admit(txn, answer)
  else
    txn:set_priv(answer)
    txn:set_var('txn.reason', 'auth-refused')
  end
end, 3)

core.register_service('refuse', 'http', function(applet)
  local answer = applet:get_priv() or {status = 503, headers = {}, body = ''}
  applet:set_status(answer.status)
  for _, header in ipairs(answer.headers) do applet:add_header(header[1], header[2]) end
  applet:add_header('content-length', #answer.body)
  applet:start_response()
  applet:send(answer.body)
end)`;
