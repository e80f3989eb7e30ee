/** The dashboard's page. In: the public HTTP API and the URL. Out: the views, and requests for the user's actions. */

import { effect, type ReadonlySignal, signal } from '@preact/signals';
import { type FunctionComponent, render } from 'preact';
import { notice, openDialog } from './actions/dialog.tsx';
import { connection, lostAccess } from './data/api.ts';
import { connectionProblem, followCluster, isAdmin, mayDeploy, user } from './data/cluster.ts';
import { href, viewPath } from './data/view-path.ts';
import { Users } from './objects/users.tsx';
import { VolumeView } from './objects/volume-view.tsx';
import { Badge, Heading, Missing, Pending, Problem, Sentence } from './parts/elements.tsx';
import { Audit } from './views/audit.tsx';
import { Configs, Networks, Secrets } from './views/networks-secrets.tsx';
import { Nodes, NodeView } from './views/nodes.tsx';
import { Overview } from './views/overview.tsx';
import { Routes } from './views/routes.tsx';
import { Jobs, Services, ServiceView } from './views/services.tsx';
import { Stacks, StackView } from './views/stacks.tsx';
import { Tasks, TaskView } from './views/tasks.tsx';
import { Volumes } from './views/volumes.tsx';

interface Section {
  readonly path: string;
  readonly title: string;
  readonly List: FunctionComponent;
  readonly One?: FunctionComponent<{ name: string }>;
  readonly isOffered?: ReadonlySignal<boolean>;
}

const sections: readonly Section[] = [
  { path: '', title: 'Overview', List: Overview },
  { path: 'stacks', title: 'Stacks', List: Stacks, One: StackView },
  { path: 'services', title: 'Services', List: Services, One: ServiceView },
  { path: 'jobs', title: 'Jobs', List: Jobs },
  { path: 'tasks', title: 'Tasks', List: Tasks, One: TaskView },
  { path: 'nodes', title: 'Nodes', List: Nodes, One: NodeView },
  { path: 'routes', title: 'Routes', List: Routes },
  { path: 'networks', title: 'Networks', List: Networks },
  { path: 'volumes', title: 'Volumes', List: Volumes, One: VolumeView },
  { path: 'secrets', title: 'Secrets', List: Secrets, isOffered: mayDeploy },
  { path: 'configs', title: 'Configs', List: Configs },
  { path: 'users', title: 'Users', List: Users, isOffered: isAdmin },
  { path: 'audit', title: 'Audit log', List: Audit, isOffered: isAdmin },
];

// Start this request first, so that the manager answers while the browser reads its storage and draws the frame.
followCluster();

const colorScheme = signal(localStorage.getItem('colorScheme') ?? 'light dark');

function Sidebar() {
  const me = user.value;
  const url = connection.value?.url;
  const isLive = me && !connectionProblem.value && !lostAccess.value;
  return (
    <header>
      <div class="brand">
        <img src="icon.svg" alt="" width={26} height={26} />
        <b>{connection.value?.name ?? 'Shoal'}</b>
        <Badge tone={isLive ? 'good' : 'busy'} word={isLive ? 'live' : 'offline'} />
      </div>
      <nav aria-label="Sections">
        {sections
          .filter(({ isOffered }) => isOffered?.value ?? true)
          .map(({ path, title }) => (
            <a key={path} href={href(path)} aria-current={path === viewPath.value[0] && 'page'}>
              {title}
            </a>
          ))}
      </nav>
      {me && (
        <small class="user">
          {/* Over ssh, the daemon sees only a client of its local socket. */}
          <b>{url?.startsWith('ssh://') ? url : me.Name}</b> {me.Role}
          {me.Stacks.length > 0 && `: ${me.Stacks.join(', ')}`}
        </small>
      )}
      <select
        aria-label="Theme"
        value={colorScheme.value}
        onChange={(event) => {
          colorScheme.value = event.currentTarget.value;
        }}
      >
        <option value="light dark">System</option>
        <option value="light">Light</option>
        <option value="dark">Dark</option>
      </select>
    </header>
  );
}

function View() {
  const [path = '', name] = viewPath.value;
  const section = sections.find((one) => one.path === path);
  if (!section) return <Missing what="such page" />;
  if (section.isOffered?.value === false) return <NotOffered title={section.title} />;
  return name && section.One ? <section.One key={name} name={name} /> : <section.List />;
}

function NotOffered({ title }: { title: string }) {
  return (
    <>
      <Heading title={title} />
      <p>The role {user.value?.Role} has no access to this page.</p>
    </>
  );
}

function Content() {
  if (lostAccess.value)
    return (
      <>
        <Heading title="No access" />
        <Problem text={lostAccess.value} />
      </>
    );
  const problem = connectionProblem.value;
  return (
    <>
      <Problem
        text={problem && `Not connected, so this page may be out of date. Trying again.\n${problem}`}
      />
      {user.value ? <View /> : <Pending />}
    </>
  );
}

function Page() {
  return (
    <>
      <Sidebar />
      <main class="column">
        <Content />
      </main>
      {openDialog.value}
      <div class="notice" role="status">
        {notice.value.text && (
          <p>
            <Sentence text={notice.value.text} />
          </p>
        )}
      </div>
    </>
  );
}

effect(() => {
  document.documentElement.style.colorScheme = colorScheme.value;
  localStorage.setItem('colorScheme', colorScheme.value);
});
addEventListener('keydown', (event) => {
  if (event.key !== '/' || document.activeElement?.matches('input, textarea, select')) return;
  event.preventDefault();
  document.querySelector<HTMLElement>('input[type=search]')?.focus();
});
render(<Page />, document.getElementById('page')!);
